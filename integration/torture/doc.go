// Package torture runs publishers, relays and consumers as processes of their own
// over a storage and a transport, does to them what a seed says, and lets a
// checker judge what is left in the tables and at the broker. Its test runs
// small in CI; run.sh runs it large. See docs/internals/fault-testing.md.
package torture

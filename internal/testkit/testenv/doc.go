// Package testenv is what tests know about servers: the addresses of those that
// test.sh has made ready, and own nodes that a test may stop, restart and kill.
//
// An own node runs from installed server binaries, or in a container where there
// are none. It listens on a free port of 127.0.0.1, keeps its data in the test's
// folder, and is gone when the test ends, also when the test process is killed.
//
// The package imports no driver, so that an adapter's tests do not pull in the
// clients of all others. It probes servers by running internal/testkit/cmd/services.
//
// Slow, Full and Missing assign tests to tiers; see docs/internals/testing.md.
package testenv

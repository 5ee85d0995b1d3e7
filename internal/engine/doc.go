// Package engine holds what the outbox and inbox engines share: lease renewal
// (Renewer), the in-flight set (InFlight), recording outcomes (Executor), retry rules
// (Policy) and stall detection (Progress, Watchdog). See docs/internals/architecture.md.
//
// This group may import the contracts, and the groups from bridge downwards in docs/internals/architecture.md.
package engine

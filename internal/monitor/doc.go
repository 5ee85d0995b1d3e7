// Package monitor observes a bus. It computes Health, and exchanges the instance's state with
// operators and with other instances.
//
// Health, warnings and reports belong in this group. It may import the root package, operator, processor,
// the contracts, and the groups from deploy downwards in docs/internals/architecture.md.
package monitor

// Package testkit groups the support for gocap's own tests: servers, waits, injected faults, the simulation
// and the checks of the architecture. It has no code of its own.
//
// Its packages may import what their rows in archtest allow. Production code never imports them. Only tests,
// their helpers and the conformance suites do.
package testkit

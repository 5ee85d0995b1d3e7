// Package enginetest tests the outbox and inbox engines through a bus on the memory adapters:
// ordering, retries, limits, schedules, health and shutdown.
package enginetest

// Package cost tests that a message, or a call, makes a database read as much beside a large backlog as beside a small one.
// It uses the servers' own counters, and measures no time. Add a case here for each new query.
package cost

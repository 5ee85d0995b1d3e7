// Package testrig has the helpers that the tests of the inbox engine and of its parts share: an engine on the
// memory adapters that is built as cap builds it, and a tally of handled messages.
//
// It imports the engine, so only an external test package can use it.
package testrig

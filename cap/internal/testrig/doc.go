// Package testrig has the helpers that the tests of cap and enginetest share: a bus on the memory
// adapters, a journal of handled messages, and fault injection.
package testrig

// Package bridge groups the values that public packages pass to each other without exporting them, mostly
// in a context. It has no code of its own.
//
// This group may import the contracts, and the groups from metadata downwards in
// docs/internals/architecture.md.
package bridge

// Package metadata stores JSON values in storage.Metadata. Running buses and
// operators exchange their state through it. The subpackages have other values that they store for each other.
//
// This group may import storage, saga/sagastate, and the groups from sqltx downwards in docs/internals/architecture.md.
// Its path must stay, because the upgrade tests import it from released commits.
package metadata

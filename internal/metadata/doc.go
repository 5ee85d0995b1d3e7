// Package metadata stores JSON values in storage.Metadata. Running buses and
// operators exchange their state through it.
//
// This group may import storage, and the groups from sqltx downwards in docs/internals/architecture.md.
// Its path must stay, because the upgrade tests import it from released commits.
package metadata

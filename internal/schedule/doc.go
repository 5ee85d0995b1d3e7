// Package schedule publishes recurring messages, and holds their stored state, which operators
// read and change. It also deletes the expired names of timers.
//
// This group may import storage, and the groups from engine downwards in docs/internals/architecture.md.
// Its path must stay, because the upgrade tests import it from released commits.
package schedule

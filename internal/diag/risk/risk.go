// Package risk gives the risks of a storage a kind. The released storage.Auditor and the stored reports of
// instances have only texts, so this package is the one place that reads them.
package risk

import (
	"strings"
	"time"
)

// Kind decides how a risk is reported.
type Kind uint8

// The kinds.
const (
	Guarantee     Kind = iota // it can do harm at any time
	Durability                // it is a standing setting that loses commits in a crash
	Slowness                  // it costs only speed
	CitusTriggers             // it is like Guarantee, but the command line checks it itself
	RiskyDefault              // only Health.Settings lists it, and nothing logs it
)

// The library's storages build their texts from these. storage.Auditor documents the first for other storages.
const (
	LosesCommits  = "can lose commits in a crash"
	KeepsLocks    = "can keep the locks of a vanished client for over an hour"
	OldSnapshot   = "an old snapshot"
	LacksTriggers = "Citus commits plain tables without two-phase commit, so a crash can lose messages and repeat effects; " +
		"add the triggers of docs/sharding.md to "
)

// MaxLockTime is the hour of KeepsLocks.
const MaxLockTime = time.Hour

// KindOf classifies a text of storage.Auditor, or a note of an instance that quotes one.
func KindOf(text string) Kind {
	switch {
	case strings.Contains(text, LosesCommits):
		return Durability
	case strings.HasPrefix(text, OldSnapshot):
		return Slowness
	case strings.Contains(text, LacksTriggers):
		return CitusTriggers
	case strings.Contains(text, KeepsLocks):
		return RiskyDefault
	}
	return Guarantee
}

// Package risk builds the risks that several storages report in the same words.
package risk

import (
	"time"

	"github.com/capbus/gocap/storage"
)

// MaxLockTime is the hour of KeepsLocks.
const MaxLockTime = time.Hour

// Guarantees returns a storage.RiskGuarantee for each text.
func Guarantees(texts ...string) (risks []storage.Risk) {
	for _, text := range texts {
		risks = append(risks, storage.Risk{Kind: storage.RiskGuarantee, Text: text})
	}
	return risks
}

// LosesCommits returns the risk that the subject loses commits in a crash. rest continues the sentence after a space.
func LosesCommits(subject, rest string) storage.Risk {
	return storage.Risk{Kind: storage.RiskDurability, Text: subject + " can lose commits in a crash " + rest}
}

// KeepsLocks returns the risk that the subject keeps the locks of a vanished client. rest begins with a punctuation mark.
func KeepsLocks(subject, rest string) storage.Risk {
	return storage.Risk{Kind: storage.RiskDefault, Text: subject + " can keep the locks of a vanished client for over an hour" + rest}
}

package engine

import (
	"time"

	"github.com/capbus/gocap/internal/message/wire"
	"github.com/capbus/gocap/storage"
)

// givenIDRetention is how long a sent row with an id of the application stays where other sent rows are
// deleted at once. The row is what makes Publish report a duplicate.
const givenIDRetention = 24 * time.Hour

// KeepGivenID returns how long a sent row with an id of the application stays, if others stay for keepSent.
func KeepGivenID(keepSent time.Duration) time.Duration {
	if keepSent < 0 {
		return givenIDRetention
	}
	return keepSent
}

// deletesGivenID reports whether an outcome would free an id that the application has chosen.
func (r *Row) deletesGivenID(o storage.Outcome) bool {
	return o.Kind == storage.Succeed && o.After < 0 && wire.HasGivenID(r.Headers)
}

package engine

import (
	"bytes"
	"cmp"
	"fmt"
	"time"

	"github.com/capbus/gocap/internal/diag/safeerr"
	"github.com/capbus/gocap/internal/message/lasterror"
	"github.com/capbus/gocap/internal/metadata"
	"github.com/capbus/gocap/storage"
)

// claimedCrash is the lowest Takeovers which shows that a crash has ended an attempt. After the
// first takeover, a row may only have been waiting.
const claimedCrash = 2

// Attempted notes an attempt that has just ended, for the history. It comes before the outcome.
func (r *Row) Attempted(began time.Time, err error) {
	scheduled := r.Group != "" && bytes.Contains(r.Headers, []byte(`"cap-scheduled-time"`)) // operators see the duration of its runs
	if err != nil || scheduled || r.LastError != "" || r.Takeovers > claimedCrash {         // the claim of this attempt has added one
		r.attempt = &metadata.Attempt{Time: began, Duration: time.Since(began), PanicAt: safeerr.PanicSite(err)}
	}
}

// LogAttempts makes the rows of the renewer's leases keep a history. It is called before Run.
func (r *Renewer) LogAttempts(log *metadata.AttemptLog) { r.attempts = log }

// logAttempt adds a stored outcome to the history. A success counts only after a failure, or for a schedule.
func (r *Row) logAttempt(o storage.Outcome) {
	log := r.Lease.renewer.attempts
	// Storing the attempts of a deleted row, such as one that has moved, deletes its history.
	succeeded := o.Kind == storage.Succeed && (r.attempt != nil || o.After < 0 && r.LastError != "")
	if log == nil || o.Kind != storage.Retry && o.Kind != storage.Fail && !succeeded {
		return
	}
	a := metadata.Attempt{Time: time.Now()} // the row may have failed without a call
	if r.attempt != nil {
		a = *r.attempt
	}
	a.Number = r.Retries + 1
	a.Instance = log.Instance()
	if o.Kind != storage.Succeed {
		a.Error = cmp.Or(o.Error, lasterror.NoText)
	}
	log.Add(r.Lease.renewer.inst.Box, r.ID, a)
}

// logCrash adds the last crash of a row that was found in the table, if it has seen one.
func (r *Row) logCrash() {
	if r.Final || r.Takeovers < claimedCrash || r.Lease.renewer.attempts == nil {
		return
	}
	r.Lease.renewer.attempts.Add(r.Lease.renewer.inst.Box, r.ID, metadata.Attempt{
		Number: r.Retries + 1, Time: time.Now(),
		Error: fmt.Sprintf("no outcome: the instance crashed or lost its lease (%d times in a row)", r.Takeovers),
	})
}

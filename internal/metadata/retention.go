package metadata

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/capbus/gocap/internal/message/ids"
	"github.com/capbus/gocap/storage"
)

// Retentions is the kind of the entries that hold a Retention. It is part of the stored format.
const Retentions = "retention"

// Retention says for how long the instances with some groups have kept succeeded rows.
type Retention struct {
	Groups []string `json:"groups,omitempty"`
	// SucceedMessageExpiredAfter and KeepOnlyIDsFor are those of their options.
	SucceedMessageExpiredAfter time.Duration `json:"succeed_message_expired_after"`
	KeepOnlyIDsFor             time.Duration `json:"keep_only_ids_for,omitempty"`
	// From is the start of the first such instance. None has run after Until.
	From  time.Time `json:"from"`
	Until time.Time `json:"until"`
}

// retentionRefresh is how often a running instance extends its Retention, and so how exact Retention.LastSeen is.
const retentionRefresh = time.Minute

// retentionLead is how far Until is ahead of its write. The next write may be late, and the database's clock may differ.
// It is part of the stored format.
const retentionLead = 2 * time.Hour

// LastSeen returns when such an instance has last written the entry. Releases up to 0.14.0 wrote it once an hour.
func (r Retention) LastSeen() time.Time { return r.Until.Add(-retentionLead) }

func (r Retention) id() storage.ID {
	return ids.Derived(Retentions, fmt.Sprintf("%q %d %d", r.Groups, r.SucceedMessageExpiredAfter, r.KeepOnlyIDsFor))
}

// Retain sets the options with which an instance that starts now keeps succeeded rows.
func (t *Topology) Retain(succeeded, onlyIDs time.Duration) {
	t.retention = Retention{SucceedMessageExpiredAfter: succeeded, KeepOnlyIDsFor: onlyIDs, From: time.Now()}
}

// flushRetention extends the entry that the instance shares with all that have its groups and options.
func (t *Topology) flushRetention(ctx context.Context) error {
	r := t.retention
	r.Groups = slices.Sorted(maps.Keys(t.groups))
	id := r.id()
	if time.Since(t.written[id]) < retentionRefresh {
		return nil
	}
	table := Open[Retention](t.store, Retentions)
	if t.written[id].IsZero() {
		all, err := table.All(ctx)
		if err != nil {
			return err
		}
		for _, stored := range all {
			if stored.id() == id && stored.From.Before(r.From) {
				r.From = stored.From
			}
		}
		t.retention.From = r.From
	}
	r.Until = time.Now().Add(retentionLead)
	if err := table.Put(ctx, id.String(), r, AuditRetention); err != nil {
		return err
	}
	t.written[id] = time.Now()
	return nil
}

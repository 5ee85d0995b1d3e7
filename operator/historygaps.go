package operator

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"github.com/capbus/gocap/internal/message/ids"
	"github.com/capbus/gocap/internal/metadata"
	"github.com/capbus/gocap/storage"
)

// defaultSucceededRetention is the default of Options.SucceedMessageExpiredAfter.
const defaultSucceededRetention = 24 * time.Hour

// historyGaps says which succeeded rows of an orderScope may be missing.
type historyGaps struct {
	periods   []retentionPeriod
	assumed   time.Duration // the retention at a time that no period covers
	deletedAt time.Time     // when an operator last deleted some with a key in the group, by the database's clock
}

// retentionPeriod is a time in which succeeded rows were given a retention. A zero until means that it goes on.
type retentionPeriod struct {
	retention   time.Duration
	from, until time.Time
}

// after returns a refusal if a row that has succeeded after one of this age was added may be missing.
func (g historyGaps) after(addedAt time.Time, age time.Duration) error {
	switch {
	case age >= g.retentionSince(addedAt):
		return overtakenBecause("a later message with its key or id may have succeeded and expired")
	case !g.deletedAt.Before(addedAt):
		return overtakenBecause("a later message with its key may be among those that an operator has deleted")
	}
	return nil
}

// retentionSince returns the shortest retention that a row can have been given since a time.
func (g historyGaps) retentionSince(t time.Time) time.Duration {
	var all []time.Duration
	covered := false
	for _, p := range g.periods {
		if p.until.IsZero() || p.until.After(t) {
			all = append(all, p.retention)
			covered = covered || !p.from.After(t)
		}
	}
	if !covered {
		all = append(all, g.assumed)
	}
	return slices.Min(all)
}

// historyGaps takes a filter that names a scope.
func (o *Operator) historyGaps(ctx context.Context, f Filter, instances []Instance) (g historyGaps, err error) {
	if g.assumed, err = o.assumedRetention(ctx, f); err != nil {
		return g, err
	}
	if g.periods, err = o.storedRetentions(ctx, f); err != nil {
		return g, err
	}
	g.periods = append(g.periods, runningRetentions(f, instances)...)
	entries, err := o.store.FindEntries(ctx, metadata.Deletions, []string{deletionName(f.Group)})
	if err != nil || len(entries) == 0 {
		return g, err
	}
	if err := json.Unmarshal(entries[0].Value, &g.deletedAt); err != nil {
		return g, fmt.Errorf("metadata entry %s %q is damaged: %w", metadata.Deletions, entries[0].Name, err)
	}
	return g, nil
}

// assumedRetention returns the default, or the retention of the scope's newest succeeded row if that is shorter.
func (o *Operator) assumedRetention(ctx context.Context, f Filter) (time.Duration, error) {
	f.States = []State{Succeeded}
	l, err := o.store.List(ctx, f, storage.Page{Limit: 1})
	if err != nil || len(l.Rows) == 0 {
		return defaultSucceededRetention, err
	}
	return min(l.Rows[0].ExpiresAt.Sub(l.Rows[0].UpdatedAt), defaultSucceededRetention), nil
}

// storedRetentions returns the periods that the scope's instances have recorded, whether or not they still run.
func (o *Operator) storedRetentions(ctx context.Context, f Filter) (periods []retentionPeriod, _ error) {
	stored, err := metadata.Open[metadata.Retention](o.store, metadata.Retentions).All(ctx)
	if err != nil {
		return nil, err
	}
	for _, r := range stored {
		if f.Box == Published || slices.Contains(r.Groups, f.Group) {
			periods = append(periods, retentionPeriod{succeededRetention(f.Box, r.SucceedMessageExpiredAfter, r.KeepOnlyIDsFor), r.From, r.Until})
		}
	}
	return periods, nil
}

// runningRetentions returns a period for each running instance of the scope.
func runningRetentions(f Filter, instances []Instance) (periods []retentionPeriod) {
	for _, in := range instances {
		if f.Box == Published || in.Serves(f.Group) {
			periods = append(periods, retentionPeriod{retention: succeededRetention(f.Box, in.SucceedMessageExpiredAfter, in.KeepOnlyIDsFor), from: in.StartedAt})
		}
	}
	return periods
}

// succeededRetention takes Options.SucceedMessageExpiredAfter and Options.KeepOnlyIDsFor.
func succeededRetention(box Box, whole, onlyIDs time.Duration) time.Duration {
	switch {
	case box == Received && onlyIDs > 0:
		return onlyIDs
	case box == Received && whole < 0:
		return defaultSucceededRetention
	}
	return whole
}

// deletionName is the name of a group's entry in metadata.Deletions. The outbox has no group. It is a stored format.
func deletionName(group string) string { return storage.ID(ids.Derived(group, "")).String() }

// noteDeletion records the groups in which deleting the rows of a filter with ids removes a possible overtaker.
func (c *change) noteDeletion(ctx context.Context, f Filter) error {
	if len(f.States) > 0 && !slices.Contains(f.States, Succeeded) {
		return nil
	}
	f.States = []State{Succeeded}
	l, err := c.store.List(ctx, f, storage.Page{Limit: storage.MaxPage})
	if err != nil {
		return err
	}
	deletedAt := map[string]time.Time{}
	for _, row := range l.Rows {
		if row.Key != "" || row.Erased {
			deletedAt[row.Group] = timeOfReading(row)
		}
	}
	deletions := metadata.Open[time.Time](c.store, metadata.Deletions)
	for group, at := range deletedAt {
		if err := deletions.Put(ctx, deletionName(group), at, defaultAuditRetention); err != nil {
			return err
		}
	}
	return nil
}

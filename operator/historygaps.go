package operator

import (
	"context"
	"encoding/json"
	"errors"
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
	retention time.Duration
	deletedAt time.Time // when an operator last deleted some with a key, by the database's clock
}

// after returns a refusal if a row that has succeeded after this one was added may be missing.
func (g historyGaps) after(row *storage.Row) error {
	switch {
	case row.Age >= g.retention:
		return overtakenBecause("a later message with its key may have succeeded and expired")
	case !g.deletedAt.Before(row.AddedAt):
		return overtakenBecause("a later message with its key may be among those that an operator has deleted")
	}
	return nil
}

// historyGaps takes a filter that names a scope.
func (o *Operator) historyGaps(ctx context.Context, f Filter, instances []Instance) (g historyGaps, err error) {
	if g.retention, err = o.succeededRetention(ctx, f, instances); err != nil {
		return g, err
	}
	entries, err := o.store.FindEntries(ctx, metadata.Deletions, []string{deletionName(orderScope{f.Group, f.Subscriber})})
	if errors.Is(err, ErrNoMetadata) {
		return g, nil
	}
	if err != nil || len(entries) == 0 {
		return g, err
	}
	if err := json.Unmarshal(entries[0].Value, &g.deletedAt); err != nil {
		return g, fmt.Errorf("metadata entry %s %q is damaged: %w", metadata.Deletions, entries[0].Name, err)
	}
	return g, nil
}

// succeededRetention returns the shortest time for which the instances keep succeeded rows. If one does not
// report it, or none runs, that is at most the default and the retention of the newest such row.
func (o *Operator) succeededRetention(ctx context.Context, f Filter, instances []Instance) (time.Duration, error) {
	var all []time.Duration
	for _, in := range instances {
		if in.SucceedMessageExpiredAfter != 0 {
			all = append(all, in.succeededRetention(f.Box))
		}
	}
	if len(all) > 0 && len(all) == len(instances) {
		return slices.Min(all), nil
	}
	f.States = []State{Succeeded}
	l, err := o.store.List(ctx, f, storage.Page{Limit: 1})
	for _, row := range l.Rows {
		all = append(all, row.ExpiresAt.Sub(row.UpdatedAt))
	}
	return slices.Min(append(all, defaultSucceededRetention)), err
}

func (in Instance) succeededRetention(box Box) time.Duration {
	switch {
	case box == Received && in.KeepOnlyIDsFor > 0:
		return in.KeepOnlyIDsFor
	case box == Received && in.SucceedMessageExpiredAfter < 0:
		return defaultSucceededRetention
	}
	return in.SucceedMessageExpiredAfter
}

// deletionName is the name of a scope's entry in metadata.Deletions. It is a stored format.
func deletionName(scope orderScope) string {
	return storage.ID(ids.Derived(scope.group, scope.subscriber)).String()
}

// noteDeletion records the scopes in which deleting the rows of a filter with ids removes a possible overtaker.
func (c *change) noteDeletion(ctx context.Context, f Filter) error {
	if len(f.States) > 0 && !slices.Contains(f.States, Succeeded) {
		return nil
	}
	f.States = []State{Succeeded}
	l, err := c.store.List(ctx, f, storage.Page{Limit: storage.MaxPage})
	if err != nil {
		return err
	}
	deletedAt := map[orderScope]time.Time{}
	for _, row := range l.Rows {
		if row.Key != "" || row.Erased {
			deletedAt[scopeOf(row)] = timeOfReading(row)
			deletedAt[orderScope{group: row.Group}] = timeOfReading(row) // for the rows of a renamed subscription
		}
	}
	deletions := metadata.Open[time.Time](c.store, metadata.Deletions)
	for scope, at := range deletedAt {
		if err := deletions.Put(ctx, deletionName(scope), at, defaultAuditRetention); err != nil && !errors.Is(err, ErrNoMetadata) {
			return err
		}
	}
	return nil
}

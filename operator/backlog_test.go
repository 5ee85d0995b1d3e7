package operator_test

import (
	"context"
	"testing"

	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/memstore"
)

// skipSpy counts the listings of unfinished rows by their Page.SkipFinished.
type skipSpy struct {
	*memstore.Store

	calls map[bool]int
}

func (s skipSpy) List(ctx context.Context, f storage.Filter, p storage.Page) (storage.Listing, error) {
	if len(f.States) > 0 {
		s.calls[p.SkipFinished]++
	}
	return s.Store.List(ctx, f, p)
}

func TestListingAndCountingABacklogSkipFinishedRows(t *testing.T) {
	t.Parallel()
	store := skipSpy{Store: memstore.New(memstore.Config{}), calls: map[bool]int{}}
	op, err := operator.New(store, operator.Config{})
	must(t, err)
	backlog := operator.Filter{Box: operator.Received, States: []operator.State{operator.Scheduled, operator.Retrying}}
	_, err = op.List(t.Context(), backlog, operator.Page{Oldest: true})
	must(t, err)
	_, err = op.GiveUpMatching(t.Context(), backlog, operator.Bulk{DryRun: true})
	must(t, err)
	if store.calls[true] != 2 || store.calls[false] > 0 {
		t.Errorf("%d listings may skip finished rows and %d may not, want 2 and 0", store.calls[true], store.calls[false])
	}
}

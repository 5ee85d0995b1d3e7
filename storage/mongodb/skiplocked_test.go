package mongodb_test

import (
	"context"
	"sync/atomic"
	"testing"
	"time"

	"go.mongodb.org/mongo-driver/v2/event"
	"go.mongodb.org/mongo-driver/v2/mongo/options"

	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/storage"
)

// An update of a locked message waits if it runs outside a transaction, so the test counts those updates.
func TestTakeOverWaitsOnceForManyPagesOfLockedMessages(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	const locked = 12
	var plainUpdates atomic.Int64
	monitor := &event.CommandMonitor{Started: func(_ context.Context, e *event.CommandStartedEvent) {
		collection, _ := e.Command.Lookup("update").StringValueOK()
		if collection == "cap_received" && e.Command.Lookup("autocommit").IsZero() {
			plainUpdates.Add(1)
		}
	}}
	s := newStore(t)
	monitored := withClient(t, s, options.Client().ApplyURI(testenv.MongoDB(t)).SetMonitor(monitor))
	former := join(t, s, storage.Inbox)
	next := join(t, monitored, storage.Inbox)
	recs := accept(t, former, newRecords(locked+1))
	tx := begin(t, s)
	for _, outcome := range successes(recs[:locked], time.Hour) {
		must(t, tx.Settle(t.Context(), former, outcome))
	}
	must(t, former.Leave(t.Context()))

	query := storage.Query{Lanes: lanes()}
	query.Lanes[0].Limit = 1
	taken, err := next.TakeOver(t.Context(), query)
	must(t, err)
	if len(taken) != 1 || taken[0].ID != recs[locked].ID {
		t.Errorf("took %v, want only the message behind the locked ones", taken)
	}
	if n := plainUpdates.Load(); n > 1 {
		t.Errorf("%d updates waited for the open transaction, want at most one", n)
	}
}

// Each poll ends after a fixed number of updates, like one that times out on a slow link.
func TestTakeOversThatTimeOutGetPastLockedMessages(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	const locked, updatesPerPoll = 12, 6
	var updates atomic.Int64
	var endPoll atomic.Value
	monitor := &event.CommandMonitor{Started: func(_ context.Context, e *event.CommandStartedEvent) {
		collection, _ := e.Command.Lookup("update").StringValueOK()
		if collection == "cap_received" && updates.Add(1) == updatesPerPoll {
			endPoll.Load().(context.CancelFunc)()
		}
	}}
	s := newStore(t)
	monitored := withClient(t, s, options.Client().ApplyURI(testenv.MongoDB(t)).SetMonitor(monitor))
	former := join(t, s, storage.Inbox)
	next := join(t, monitored, storage.Inbox)
	recs := accept(t, former, newRecords(locked+1))
	tx := begin(t, s)
	for _, outcome := range successes(recs[:locked], time.Hour) {
		must(t, tx.Settle(t.Context(), former, outcome))
	}
	must(t, former.Leave(t.Context()))

	query := storage.Query{Lanes: lanes()}
	query.Lanes[0].Limit = 1
	var taken []*storage.Record
	for polls := 0; len(taken) == 0 && polls < locked; polls++ {
		ctx, cancel := context.WithCancel(t.Context())
		updates.Store(0)
		endPoll.Store(cancel)
		var err error
		if taken, err = next.TakeOver(ctx, query); ctx.Err() == nil {
			must(t, err)
		}
		cancel()
		_, err = next.TakeOver(t.Context(), storage.Query{Lanes: lanes(), Stale: time.Hour}) // finds nothing
		must(t, err)
	}
	if len(taken) != 1 || taken[0].ID != recs[locked].ID {
		t.Fatalf("took %v, want only the message behind the locked ones", taken)
	}

	must(t, tx.Rollback())
	updates.Store(updatesPerPoll) // this poll is not ended
	query.Lanes[0].Limit = locked
	taken, err := next.TakeOver(t.Context(), query)
	must(t, err)
	if len(taken) != locked {
		t.Errorf("took %d messages after the transaction had ended, want %d", len(taken), locked)
	}
}

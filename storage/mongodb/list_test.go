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

// A listing merges one index scan for each status. Without a snapshot, it would miss a row that
// moves from an unread part of one scan to a finished scan.
func TestListFindsRowThatChangesStateDuringScan(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	s := newStore(t)
	m := join(t, s, storage.Inbox)
	recs := newRecords(300) // more than the cursor's first batch
	last := recs[len(recs)-1]
	last.Topic = "wanted"
	accept(t, m, recs)

	var changed atomic.Bool
	monitor := &event.CommandMonitor{Started: func(_ context.Context, e *event.CommandStartedEvent) {
		if e.CommandName == "getMore" && !changed.Swap(true) {
			settle(t, m, successes([]*storage.Record{last}, 0)) //nolint:contextcheck // it is independent of the listing
		}
	}}
	lister := withClient(t, s, options.Client().ApplyURI(testenv.MongoDB(t)).SetMonitor(monitor))
	l, err := lister.List(t.Context(), storage.Filter{Box: storage.Inbox, Topic: last.Topic}, storage.Page{Oldest: true, Limit: 1})
	must(t, err)

	if !changed.Load() {
		t.Fatal("the listing has read all rows in one batch")
	}
	if len(l.Rows) != 1 || l.Rows[0].ID != last.ID {
		t.Errorf("the listing has %d rows, want the one that succeeded meanwhile", len(l.Rows))
	}
}

// An operator's retry relies on this: a row that it sees waiting can start only after a later poll.
func TestASlowPollDoesNotShowAWaitingRowAsDue(t *testing.T) {
	t.Parallel()
	s := newStore(t)
	m := join(t, s, storage.Inbox)
	recs := newRecords(1)
	recs[0].Key = "k"
	accept(t, m, recs)
	const wait = time.Second
	var slow atomic.Bool
	monitor := &event.CommandMonitor{Succeeded: func(_ context.Context, e *event.CommandSucceededEvent) {
		if e.CommandName != "hello" && slow.Swap(false) {
			time.Sleep(2 * wait)
		}
	}}
	poller := join(t, withClient(t, s, options.Client().ApplyURI(testenv.MongoDB(t)).SetMonitor(monitor)), storage.Inbox)
	begun := time.Now()
	settle(t, m, []storage.Outcome{{ID: recs[0].ID, Kind: storage.Retry, Attempt: 1, After: wait}})
	left := wait - time.Since(begun)
	slow.Store(true)
	heads, err := poller.Heads(t.Context(), storage.HeadQuery{Group: recs[0].Group, Subscriber: recs[0].Subscriber, Keys: []string{"k"}})
	must(t, err)
	if heads[0].DueIn < left-wait*3/2 {
		t.Errorf("the row is due in %v, although it had %v to wait when the poll began", heads[0].DueIn, left)
	}
}

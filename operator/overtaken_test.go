package operator_test

import (
	"cmp"
	"context"
	"errors"
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/internal/message/ids"
	"github.com/capbus/gocap/internal/message/wire"
	"github.com/capbus/gocap/internal/metadata"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/storage"
)

// history stores rows with keys in one box.
type history struct {
	*fixture
	*testing.T

	box        operator.Box
	owner      storage.Member
	subscriber string
	headers    map[string]string
}

func newHistory(t *testing.T, box operator.Box) *history {
	t.Helper()
	h := &history{fixture: newFixture(t), T: t, box: box, subscriber: "prices", headers: map[string]string{}}
	var err error
	h.owner, err = h.store.Join(t.Context(), storage.Instance{Box: box, Version: "v1", Lease: 1000 * time.Hour})
	must(t, err)
	return h
}

func failure() storage.Outcome { return storage.Outcome{Kind: storage.Fail, After: 1000 * time.Hour} }

func success() storage.Outcome { return storage.Outcome{Kind: storage.Succeed, After: 24 * time.Hour} }

// add stores a row with its outcome. It stays due if that is zero.
func (h *history) add(key string, o storage.Outcome) storage.ID {
	h.Helper()
	rec := &storage.Record{ID: ids.New(), Version: "v1", Topic: "price", Key: key, Owner: h.owner.Number(), Headers: wire.EncodeHeaders(h.headers), Body: []byte("1")}
	if h.box == operator.Received {
		rec.Group = "shop"
		rec.Subscriber = h.subscriber
		rec.MessageID = rec.ID.String()
		_, err := h.owner.Accept(h.Context(), rec)
		must(h.T, err)
	} else {
		tx, err := h.store.Begin(h.Context())
		must(h.T, err)
		must(h.T, tx.Append(h.Context(), rec))
		must(h.T, tx.Commit())
	}
	if o.Kind != 0 {
		o.ID = rec.ID
		_, err := h.owner.Settle(h.Context(), o)
		must(h.T, err)
	}
	return rec.ID
}

func (h *history) report(in operator.Instance) {
	h.Helper()
	in.Version = cmp.Or(in.Version, "v1")
	in.SucceedMessageExpiredAfter = cmp.Or(in.SucceedMessageExpiredAfter, 24*time.Hour) // every instance reports it
	must(h.T, metadata.Open[operator.Instance](h.store, metadata.Instances).Put(h.Context(), "one", in, 0))
}

// stop ends all leases.
func (h *history) stop() {
	h.Helper()
	must(h.T, errors.Join(h.owner.Leave(h.Context()), h.member.Leave(h.Context())))
}

func TestWhichFailedMessagesAreOvertaken(t *testing.T) {
	t.Parallel()
	const week = 7 * 24 * time.Hour
	var due storage.Outcome
	deleted := func(key string, o storage.Outcome) func(*history) {
		return func(h *history) { want(h.T, "delete", 1, 0)(h.Delete(h.Context(), h.box, h.add(key, o).String())) }
	}
	aged := func(age time.Duration, in operator.Instance) func(*history) {
		in.Subscriptions = []operator.Subscription{{Group: "shop", Name: "prices", Topic: "price"}}
		return func(h *history) { h.report(in); time.Sleep(age) }
	}
	prices := []operator.Subscription{{Group: "shop", Name: "prices", Topic: "price"}}
	paused := func(in operator.Instance) func(*history) {
		return func(h *history) {
			h.add("k", due)
			want(h.T, "pause", 1, 0)(h.Pause(h.Context(), "shop", operator.PauseOptions{Force: true}))
			in.ReportedAt = time.Now()
			in.Subscriptions = prices
			h.report(in)
		}
	}
	unowned := func(h *history) {
		_, err := h.store.Change(h.Context(), storage.Disown, operator.Filter{Box: h.box, IDs: []storage.ID{h.add("k", due)}})
		must(h.T, err)
		h.stop()
	}
	stopped := func(h *history) {
		h.add("k", due)
		h.stop()
	}
	for name, c := range map[string]struct {
		only      operator.Box
		then      func(*history)
		overtaken bool
	}{
		"the last of its key": {then: func(h *history) { h.add("other", success()); h.add("", success()) }},
		"a later success":     {then: func(h *history) { h.add("k", success()) }, overtaken: true},
		"a later failure":     {then: func(h *history) { h.add("k", failure()) }},
		"a later one is due":  {then: func(h *history) { h.add("k", due) }, overtaken: true},
		"later ones wait for a retry": {then: func(h *history) {
			h.add("k", storage.Outcome{Kind: storage.Retry, After: time.Minute})
			h.add("k", due)
		}},
		"a later one has no instance":                                {only: operator.Received, then: stopped},
		"a later one may have been sent by the instance that had it": {only: operator.Published, then: stopped, overtaken: true},
		"a later one has never had an instance":                      {then: unowned},
		"only the last one has never had an instance": {only: operator.Published, overtaken: true, then: func(h *history) {
			h.add("k", due)
			unowned(h)
		}},
		"a later one is paused": {only: operator.Received, then: paused(operator.Instance{Paused: []string{"shop"}})},
		"a later one runs despite a pause": {only: operator.Received, overtaken: true, then: paused(operator.Instance{
			Paused: []string{"shop"}, Running: []operator.Running{{Group: "shop", Subscriber: "prices"}},
		})},
		"a later one is paused, but an instance has no report": {only: operator.Received, overtaken: true, then: func(h *history) {
			paused(operator.Instance{Paused: []string{"shop"}})(h)
			_, err := h.store.Join(h.Context(), storage.Instance{Box: h.box, Version: "v1", Lease: time.Hour})
			must(h.T, err)
		}},
		"a later one is paused only by its program": {only: operator.Received, overtaken: true, then: func(h *history) {
			h.add("k", due)
			h.report(operator.Instance{Paused: []string{"shop"}, Subscriptions: prices, ReportedAt: time.Now()})
		}},
		"a later one was resumed since the report": {only: operator.Received, overtaken: true, then: func(h *history) {
			paused(operator.Instance{Paused: []string{"shop"}})(h)
			want(h.T, "resume", 1, 0)(h.Resume(h.Context(), "shop"))
		}},
		"later ones wait behind a held one": {then: func(h *history) {
			h.add("k", storage.Outcome{Kind: storage.Retry, After: storage.HoldFor(false)})
			h.add("k", due)
		}},
		"a later success has another scope": {overtaken: true, then: func(h *history) { h.add(wire.ScopedKey("k", "shop", ""), success()) }},
		"a later one waits in another scope": {overtaken: true, then: func(h *history) {
			h.add(wire.ScopedKey("k", "shop", ""), storage.Outcome{Kind: storage.Retry, After: time.Minute})
		}},
		"a later success has a longer key": {then: func(h *history) { h.add("k and nineteen more.", success()) }},
		"a new version runs its subscription": {overtaken: true, then: func(h *history) {
			ordered := []operator.Subscription{{Group: "shop", Name: "prices", Topic: "price", Ordered: true}}
			h.report(operator.Instance{Version: "v2", AlsoVersions: []string{"v1"}, Subscriptions: ordered})
		}},
		"its handler has joined an order": {only: operator.Received, overtaken: true, then: func(h *history) {
			h.report(operator.Instance{Subscriptions: []operator.Subscription{{Group: "shop", Name: "catalog", Topic: "price", Ordered: true}}})
		}},
		"a later success is erased": {overtaken: true, then: func(h *history) {
			want(h.T, "erase", 1, 0)(h.Erase(h.Context(), h.box, h.add("k", success()).String()))
		}},
		"a later success is compacted": {only: operator.Received, overtaken: true, then: func(h *history) {
			h.add("k", storage.Outcome{Kind: storage.Succeed, After: week, Compact: true})
		}},
		"a later success is deleted":       {then: deleted("k", success()), overtaken: true},
		"a later failure is deleted":       {then: deleted("k", failure())},
		"a success without key is deleted": {then: deleted("", success())},
		"within the default retention":     {then: func(*history) { time.Sleep(23 * time.Hour) }},
		"beyond the default retention":     {then: func(*history) { time.Sleep(25 * time.Hour) }, overtaken: true},
		"within the reported retention":    {then: aged(25*time.Hour, operator.Instance{SucceedMessageExpiredAfter: week})},
		"beyond the reported retention":    {then: aged(time.Hour, operator.Instance{SucceedMessageExpiredAfter: time.Minute}), overtaken: true},
		"beyond the retention of other rows": {overtaken: true, then: func(h *history) {
			time.Sleep(time.Hour)
			h.add("other", storage.Outcome{Kind: storage.Succeed, After: time.Minute})
		}},
		"sent rows are deleted at once":  {only: operator.Published, then: aged(0, operator.Instance{SucceedMessageExpiredAfter: -1}), overtaken: true},
		"handled rows stay all the same": {only: operator.Received, then: aged(time.Hour, operator.Instance{SucceedMessageExpiredAfter: -1})},
		"a success of another subscription": {only: operator.Received, then: func(h *history) {
			h.subscriber = "search"
			h.report(operator.Instance{Subscriptions: []operator.Subscription{{Group: "shop", Name: "prices", Topic: "price"}, {Group: "shop", Name: "search", Topic: "*"}}})
			h.add("k", success())
		}},
		"a success in an order that the handler has joined": {only: operator.Received, overtaken: true, then: func(h *history) {
			h.subscriber = "catalog"
			h.report(operator.Instance{Subscriptions: []operator.Subscription{{Group: "shop", Name: "prices", Topic: "tax"}, {Group: "shop", Name: "catalog", Topic: "price"}}})
			h.add("k", success())
		}},
		"a later one waits under another name": {only: operator.Received, overtaken: true, then: func(h *history) {
			h.subscriber = "catalog"
			h.add("k", storage.Outcome{Kind: storage.Retry, After: time.Minute})
		}},
		"a success under the subscription's new name": {only: operator.Received, overtaken: true, then: func(h *history) {
			h.subscriber = "catalog"
			h.report(operator.Instance{Subscriptions: []operator.Subscription{{Group: "shop", Name: "catalog"}}})
			h.add("k", success())
		}},
	} {
		for _, box := range []operator.Box{operator.Published, operator.Received} {
			if c.only != 0 && c.only != box {
				continue
			}
			t.Run(name+"/"+box.String(), func(t *testing.T) {
				t.Parallel()
				synctest.Test(t, func(t *testing.T) {
					h := newHistory(t, box)
					h.add("k", success())
					id := h.add("k", failure())
					c.then(h)
					r, err := h.Retry(t.Context(), box, id.String())
					must(t, err)
					if got := errors.Is(r.Err(), operator.ErrOvertaken); got != c.overtaken || r.Done+r.Overtaken != 1 {
						t.Errorf("got %+v, want overtaken: %t", r, c.overtaken)
					}
				})
			})
		}
	}
}

func TestEveryKindOfRetryNeedsTheConfirmation(t *testing.T) {
	t.Parallel()
	h := newHistory(t, operator.Received)
	ctx := t.Context()
	first := h.add("k", failure())
	second := h.add("k", failure())
	h.add("k", success())
	h.add("k", failure())
	h.add("", failure())
	failed := operator.Filter{Box: h.box, States: []operator.State{operator.Failed}}
	m, err := h.Read(ctx, h.box, first.String())
	must(t, err)
	edit := operator.Edit{Digest: m.BodyDigest(), Body: []byte("2")}

	want(t, "requeue", 0, 2)(h.Requeue(ctx, h.box, first.String(), second.String()))
	want(t, "edit", 0, 1)(h.EditAndRetry(ctx, m.ID, edit))
	want(t, "count for a requeue", 2, 2)(h.RequeueMatching(ctx, failed, operator.Bulk{DryRun: true}))
	r, err := h.RetryMatching(ctx, failed, operator.Bulk{})
	if err != nil || r.Done != 2 || r.Overtaken != 2 {
		t.Errorf("the bulk retry gives %+v, %v", r, err)
	}
	edit.ConfirmOvertaken = true
	want(t, "confirmed edit", 1, 0)(h.EditAndRetry(ctx, m.ID, edit))
	want(t, "confirmed retry", 1, 0)(h.RetryMatching(ctx, failed, operator.Bulk{ConfirmOvertaken: true}))
}

func TestAHeldMessageIsNotOvertakenByThoseBehindIt(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		h := newHistory(t, operator.Received)
		held := h.add("k", storage.Outcome{Kind: storage.Retry, After: storage.HoldFor(false)})
		h.add("k", storage.Outcome{})
		time.Sleep(29 * 24 * time.Hour)
		want(t, "retry", 1, 0)(h.Retry(t.Context(), h.box, held.String()))
	})
}

func TestAHeldMessageDoesNotHoldItsKeyInAnotherVersion(t *testing.T) {
	t.Parallel()
	h := newHistory(t, operator.Received)
	held := h.add("k", storage.Outcome{Kind: storage.Retry, After: storage.HoldFor(false)})
	ordered := []operator.Subscription{{Group: "shop", Name: "prices", Topic: "price", Ordered: true}}
	h.report(operator.Instance{Version: "v2", AlsoVersions: []string{"v1"}, Subscriptions: ordered})
	if r, err := h.Retry(t.Context(), h.box, held.String()); err != nil || r.Overtaken != 1 {
		t.Errorf("got %+v, %v", r, err)
	}
	want(t, "confirmed retry", 1, 0)(h.RetryMatching(t.Context(), operator.Filter{Box: h.box}, operator.Bulk{ConfirmOvertaken: true}))
}

func TestABulkRetryDoesNotOvertakeItself(t *testing.T) {
	t.Parallel()
	h := newHistory(t, operator.Received)
	for i := range 1200 {
		h.add(strconv.Itoa(i%3), failure())
	}
	want(t, "retry", 1200, 0)(h.RetryMatching(t.Context(), operator.Filter{Box: h.box}, operator.Bulk{}))
}

// endlessStore has more rows than any search for keys can read.
type endlessStore struct{ storage.Storage }

func (s endlessStore) List(ctx context.Context, f storage.Filter, p storage.Page) (storage.Listing, error) {
	if len(p.OrderingKeys) > 0 {
		return storage.Listing{Next: p.After + 1}, nil
	}
	return s.Storage.List(ctx, f, p)
}

func TestTheSearchForLaterMessagesIsBounded(t *testing.T) {
	t.Parallel()
	h := newHistory(t, operator.Received)
	id := h.add("k", failure())
	for range 100 {
		h.add("other", success())
	}
	h.add("k", failure())
	op, err := operator.New(endlessStore{h.store}, operator.Config{})
	must(t, err)
	if r, err := op.Retry(t.Context(), h.box, id.String()); err != nil || r.Overtaken != 1 {
		t.Errorf("got %+v, %v", r, err)
	}
}

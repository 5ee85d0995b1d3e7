package operator_test

import (
	"context"
	"errors"
	"strconv"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/internal/message/ids"
	"github.com/capbus/gocap/internal/message/wire"
	"github.com/capbus/gocap/internal/metadata/groupdef"
	"github.com/capbus/gocap/internal/metadata/reservation"
	"github.com/capbus/gocap/internal/testkit/faultstore"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/transport"
)

// through returns an operator whose calls of the storage pass the hooks.
func (h *history) through(hooks faultstore.Hooks) *operator.Operator {
	h.Helper()
	op, err := operator.New(faultstore.Wrap(h.store, hooks), operator.Config{})
	must(h.T, err)
	return op
}

func (h *history) row(id storage.ID) *storage.Row {
	h.Helper()
	l, err := h.store.List(h.Context(), operator.Filter{Box: h.box, IDs: []storage.ID{id}}, storage.Page{Limit: 1})
	must(h.T, err)
	return l.Rows[0]
}

// arrive stores a row, which succeeds at once unless its key is blocked.
func (h *history) arrive(key string) storage.ID {
	h.Helper()
	id := h.add(key, storage.Outcome{})
	head, err := h.store.FindHead(h.Context(), h.box, h.row(id).Record)
	must(h.T, err)
	if head == id {
		o := success()
		o.ID = id
		_, err = h.owner.Settle(h.Context(), o)
		must(h.T, err)
	}
	return id
}

type retryFunc func(ctx context.Context, op *operator.Operator, box operator.Box, id string) (operator.Result, error)

func kindsOfRetry() map[string]retryFunc {
	return map[string]retryFunc{
		"by id": func(ctx context.Context, op *operator.Operator, box operator.Box, id string) (operator.Result, error) {
			return op.Retry(ctx, box, id)
		},
		"in bulk": func(ctx context.Context, op *operator.Operator, box operator.Box, _ string) (operator.Result, error) {
			return op.RetryMatching(ctx, operator.Filter{Box: box}, operator.Bulk{})
		},
		"edited": func(ctx context.Context, op *operator.Operator, _ operator.Box, id string) (operator.Result, error) {
			return op.EditAndRetry(ctx, id, operator.Edit{Digest: wire.BodyDigest([]byte("1")), Body: []byte("2")})
		},
	}
}

// atEachCall runs a retry again and again, with an event before another call of the storage each time.
// prepare returns the event, and the check that follows the retry.
func atEachCall(t *testing.T, prepare func(h *history, failed storage.ID, cancel func()) (event func() error, check func(operator.Result, error))) {
	t.Helper()
	for name, retry := range kindsOfRetry() {
		for _, box := range []operator.Box{operator.Published, operator.Received} {
			if name == "edited" && box == operator.Published {
				continue
			}
			t.Run(name+"/"+box.String(), func(t *testing.T) {
				t.Parallel()
				for at, reached := 1, true; reached; at++ {
					synctest.Test(t, func(t *testing.T) {
						h := newHistory(t, box)
						failed := h.add("k", failure())
						time.Sleep(time.Minute)
						ctx, cancel := context.WithCancel(t.Context())
						defer cancel()
						event, check := prepare(h, failed, cancel)
						calls := 0
						var lasting error
						op := h.through(faultstore.Hooks{Before: func(context.Context, faultstore.Call) error {
							calls++
							if calls == at {
								lasting = event()
							}
							return lasting
						}})
						r, err := retry(ctx, op, box, failed.String())
						if reached = calls >= at; reached {
							check(r, err)
						}
					})
				}
			})
		}
	}
}

func TestAMessageThatArrivesDuringARetryIsNeverOverwritten(t *testing.T) {
	t.Parallel()
	atEachCall(t, func(h *history, failed storage.ID, _ func()) (func() error, func(operator.Result, error)) {
		var later storage.ID
		arrive := func() error {
			later = h.arrive("k")
			return nil
		}
		return arrive, func(r operator.Result, err error) {
			must(h.T, err)
			overtaken := h.row(later).Final
			if requeued := !h.row(failed).Final; overtaken && requeued || requeued != (r.Done == 1) || r.Done+r.Overtaken != 1 {
				h.Errorf("the later message has run: %t, the failed one is requeued: %t, and the result is %+v", overtaken, requeued, r)
			}
			if r.Overtaken == 1 && r.Refusals[0].LaterID != later.String() {
				h.Errorf("the refusal is %+v, and the later message %v", r.Refusals[0], later)
			}
		}
	})
}

// An instance keeps trying to store a success after it has lost its lease, or has reported a pause.
func TestASuccessThatIsStoredLateIsNeverOverwritten(t *testing.T) {
	t.Parallel()
	for name, idle := range map[string]func(*history){
		"the lease has ended": (*history).stop,
		"the group is paused": func(h *history) {
			want(h.T, "pause", 1, 0)(h.Pause(h.Context(), "shop", operator.PauseOptions{Force: true}))
			prices := []operator.Subscription{{Group: "shop", Name: "prices", Topic: "price"}}
			h.report(operator.Instance{Paused: []string{"shop"}, Subscriptions: prices, ReportedAt: time.Now()})
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			atEachCall(t, func(h *history, failed storage.ID, _ func()) (func() error, func(operator.Result, error)) {
				later := success()
				later.ID = h.add("k", storage.Outcome{})
				h.add("k", storage.Outcome{})
				idle(h)
				store := func() error {
					_, err := h.owner.Settle(h.Context(), later)
					return err
				}
				return store, func(r operator.Result, err error) {
					must(h.T, err)
					if h.row(later.ID).Final && !h.row(failed).Final || r.Done+r.Overtaken != 1 {
						h.Errorf("the later message is %v, and the result %+v", h.row(later.ID).State(), r)
					}
				}
			})
		})
	}
}

func TestARetryFollowsTheOrderOfAServiceThatIsStopped(t *testing.T) {
	t.Parallel()
	for name, former := range map[string]string{"Ordered is added": wire.ScopedKey("k", "publisher", ""), "Ordered replaces Unordered": ""} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			h := newHistory(t, operator.Received)
			h.headers = map[string]string{transport.HeaderKey: "k", wire.HeaderPublisher: "publisher"}
			_, err := groupdef.Update(t.Context(), h.store, "v1", "shop", func(g *groupdef.Group) error {
				g.Add(groupdef.Subscription{Name: "prices", Handlers: []groupdef.Handler{{Name: "prices", Topic: "price"}}, Order: groupdef.ByKey})
				return nil
			})
			must(t, err)
			first := h.add(former, failure())
			h.arrive("k")
			second := h.add(former, failure())
			want(t, "retry", 1, 1)(h.RetryMatching(t.Context(), operator.Filter{Box: h.box}, operator.Bulk{}))
			if !h.row(first).Final || h.row(second).Final || h.row(h.arrive("k")).Final {
				t.Error("the overtaken message is requeued, or a new one does not wait for the other")
			}
		})
	}
}

func TestALongSearchKeepsItsAuditEntryCurrent(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		h := newHistory(t, operator.Received)
		failed := h.add("k", failure())
		for range 5 {
			h.add("k", failure())
		}
		op := h.through(faultstore.Hooks{List: func(ctx context.Context, f storage.Filter, p storage.Page) (storage.Listing, error) {
			if len(p.OrderingKeys) == 0 {
				return h.store.List(ctx, f, p)
			}
			entries, err := h.Audit(ctx, "", 1)
			must(t, err)
			if age := time.Since(entries[0].UpdatedAt); age > time.Second {
				t.Errorf("the entry is %v old", age)
			}
			time.Sleep(20 * time.Second)
			p.Limit = 1
			return h.store.List(ctx, f, p)
		}})
		want(t, "retry", 1, 0)(op.Retry(t.Context(), h.box, failed.String()))
	})
}

func TestAKeyThatACrashedRetryBlocksIsListed(t *testing.T) {
	t.Parallel()
	h := newHistory(t, operator.Received)
	failed := h.add("k", failure())
	r := storage.Reservation{Box: h.box, Mark: storage.NewMark(), Rows: []storage.ReservedRow{{ID: failed, Key: "k"}}}
	must(t, h.store.Reserve(t.Context(), r, storage.Filter{}))
	h.arrive("k")
	blocked, err := h.BlockedKeys(t.Context())
	if err != nil || len(blocked.Keys) != 1 || blocked.Keys[0].Reason != operator.WaitHeld {
		t.Errorf("got %+v, %v", blocked, err)
	}
}

func TestAnInterruptedRetryLeavesNoKeyBlocked(t *testing.T) {
	t.Parallel()
	for name, crashes := range map[string]bool{"cancelled": false, "crashed": true} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			atEachCall(t, func(h *history, failed storage.ID, cancel func()) (func() error, func(operator.Result, error)) {
				before := h.row(failed)
				interrupt := func() error {
					if crashes {
						return errors.New("the process is gone")
					}
					cancel()
					return nil
				}
				return interrupt, func(operator.Result, error) {
					if crashes {
						time.Sleep(reservation.Lease)
						_, err := reservation.Recover(h.Context(), h.store)
						must(h.T, err)
					}
					row := h.row(failed)
					restored := row.Final && row.ExpiresAt.Equal(before.ExpiresAt) && row.UpdatedAt.Equal(before.UpdatedAt)
					if !restored && row.State() != operator.Scheduled {
						h.Errorf("the message is left as %+v %+v", row, row.Record)
					}
				}
			})
		})
	}
}

func TestARetryThatHasLostItsReservationRequeuesNothing(t *testing.T) {
	t.Parallel()
	h := newHistory(t, operator.Received)
	failed := h.add("k", failure())
	op := h.through(faultstore.Hooks{EndReservation: func(ctx context.Context, r storage.Reservation, requeue []storage.ID) ([]storage.ID, error) {
		_, err := h.store.EndReservation(ctx, r, nil)
		must(t, err)
		h.arrive("k") //nolint:contextcheck // the message arrives outside of the operator's call
		return h.store.EndReservation(ctx, r, requeue)
	}})
	r, err := op.Retry(t.Context(), h.box, failed.String())
	if err != nil || r.Done != 0 || r.Refused != 1 || !h.row(failed).Final {
		t.Errorf("got %+v, %v", r, err)
	}
}

func TestAnEditThatHasLostItsReservationChangesNothing(t *testing.T) {
	t.Parallel()
	h := newHistory(t, operator.Received)
	failed := h.add("k", failure())
	op := h.through(faultstore.Hooks{Before: func(ctx context.Context, c faultstore.Call) error {
		if c.Method != "Edit" {
			return nil
		}
		mark := h.row(failed).Position.DueAt //nolint:contextcheck // it is outside of the operator's call
		rows := []storage.ReservedRow{{ID: failed, ExpiresAt: time.Now().Add(time.Hour)}}
		_, err := h.store.EndReservation(ctx, storage.Reservation{Box: h.box, Mark: mark, Rows: rows}, nil)
		h.arrive("k") //nolint:contextcheck // likewise
		return err
	}})
	want(t, "edit", 0, 1)(kindsOfRetry()["edited"](t.Context(), op, h.box, failed.String()))
}

func TestALongRetryKeepsItsReservationAgainstOtherOperators(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		h := newHistory(t, operator.Received)
		failed := h.add("k", failure())
		op := h.through(faultstore.Hooks{Reserve: func(ctx context.Context, r storage.Reservation, f storage.Filter) error {
			err := h.store.Reserve(ctx, r, f)
			time.Sleep(10 * reservation.Lease)
			want(t, "the other retry", 0, 1)(h.Retry(ctx, h.box, failed.String()))
			return err
		}})
		want(t, "retry", 1, 0)(op.Retry(t.Context(), h.box, failed.String()))
	})
}

func TestAHeldMessageThatIsGivenUpDuringItsRetryStaysFailed(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		h := newHistory(t, operator.Received)
		held := h.add("k", storage.Outcome{Kind: storage.Retry, After: storage.HoldFor(false)})
		op := h.through(faultstore.Hooks{Change: func(ctx context.Context, a storage.Action, f storage.Filter) ([]storage.ID, error) {
			want(t, "give up", 1, 0)(h.GiveUp(ctx, h.box, held.String()))
			h.arrive("k") //nolint:contextcheck // the message arrives outside of the operator's call
			return h.store.Change(ctx, a, f)
		}})
		want(t, "retry", 0, 1)(op.Retry(t.Context(), h.box, held.String()))
	})
}

func TestARetryFollowsAChangedOrder(t *testing.T) {
	t.Parallel()
	for _, key := range []string{"k", strings.Repeat("k", 240), strings.Repeat("k", 300)} {
		plain := ids.Short(key)
		scoped := wire.ScopedKey(key, "publisher", "")
		for name, c := range map[string]struct {
			now      operator.Subscription
			from, to string // to is empty if the retry needs a confirmation
		}{
			"Ordered is added":           {operator.Subscription{Topic: "price", Ordered: true}, scoped, plain},
			"Ordered is removed":         {operator.Subscription{Topic: "price", DefaultOrder: true}, plain, scoped},
			"Ordered replaces Unordered": {operator.Subscription{Topic: "*", Ordered: true}, "", plain},
			"Unordered is removed":       {operator.Subscription{Topic: "price", DefaultOrder: true}, "", scoped},
			"a pattern loses Ordered":    {operator.Subscription{Topic: "*", DefaultOrder: true}, plain, ""},
			"Sequential is added":        {operator.Subscription{Topic: "price", Ordered: true, Sequential: true}, plain, ""},
		} {
			t.Run(name+"/"+strconv.Itoa(len(key)), func(t *testing.T) {
				t.Parallel()
				h := newHistory(t, operator.Received)
				h.headers = map[string]string{transport.HeaderKey: key, wire.HeaderPublisher: "publisher"}
				c.now.Group = "shop"
				c.now.Name = "prices"
				h.report(operator.Instance{Subscriptions: []operator.Subscription{c.now}})
				first := h.add(c.from, failure())
				if c.to == "" {
					want(t, "retry", 0, 1)(h.Retry(t.Context(), h.box, first.String()))
					return
				}
				h.arrive(c.to)
				second := h.add(c.from, failure())
				want(t, "retry", 1, 1)(h.RetryMatching(t.Context(), operator.Filter{Box: h.box}, operator.Bulk{}))
				if !h.row(first).Final || h.row(second).Final || h.row(h.arrive(c.to)).Final {
					t.Error("the overtaken message is requeued, or a new one does not wait for the other")
				}
			})
		}
	}
}

func TestARetryReadsTheLaterMessagesOnlyTwice(t *testing.T) {
	t.Parallel()
	examined := func(n int) (rows int64) {
		h := newHistory(t, operator.Received)
		for i := range n {
			h.add("failed "+strconv.Itoa(i), failure())
		}
		for i := range n {
			h.add("later "+strconv.Itoa(i), success())
		}
		op := h.through(faultstore.Hooks{List: func(ctx context.Context, f storage.Filter, p storage.Page) (storage.Listing, error) {
			l, err := h.store.List(ctx, f, p)
			switch {
			case !p.Oldest || len(f.States) > 0: // an index has them
				rows += int64(len(l.Rows))
			case l.Next == 0:
				rows += int64(2*n) - p.After
			default:
				rows += l.Next - p.After
			}
			return l, err
		}})
		want(t, "retry", n, 0)(op.RetryMatching(t.Context(), operator.Filter{Box: h.box}, operator.Bulk{}))
		return rows
	}
	few, many := examined(1200), examined(12_000)
	t.Logf("%d and %d rows examined", few, many)
	if many > 11*few || many > 6*12_000 {
		t.Errorf("ten times the messages need %d reads of rows instead of %d", many, few)
	}
}

func TestAConfirmedRetryReportsEveryOvertakenMessage(t *testing.T) {
	t.Parallel()
	h := newHistory(t, operator.Received)
	for _, key := range strings.Fields("a b free c d e f g h") {
		h.add(key, failure())
		if key != "free" {
			h.add(key, success())
		}
	}
	counted, err := h.RetryMatching(t.Context(), operator.Filter{Box: h.box}, operator.Bulk{DryRun: true})
	want(t, "count", 1, 8)(counted, err)
	want(t, "retry", 1, 8)(h.RetryMatching(t.Context(), operator.Filter{Box: h.box}, operator.Bulk{Most: counted.Done, Through: counted.Through}))
}

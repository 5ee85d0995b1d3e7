package bustest

import (
	"context"
	"errors"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/idempotency"
	"github.com/capbus/gocap/idempotency/memtracker"
	"github.com/capbus/gocap/internal/message/ids"
	"github.com/capbus/gocap/internal/message/wire"
	"github.com/capbus/gocap/internal/metadata"
	"github.com/capbus/gocap/internal/testkit/faultstore"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/subscribe"
)

func TestHandlersOfAnOrderKeepTheirIdempotencyKeys(t *testing.T) {
	t.Parallel()
	inService(t, func(s *service) {
		var j journal
		product := idempotency.JSONKey(func(text string) string { return text[len(text)-1:] })
		once := subscribe.With(idempotency.Middleware(memtracker.New(memtracker.Config{}), product))
		old := s.start(nil, j.products(once)...)
		s.deliver("", "created 1")
		pass(time.Minute)
		s.must(old.Stop(s.Context()))
		s.start(nil, j.products(once, subscribe.Sequential("products"))...)
		s.deliver("", "created again 1", "created 2", "deleted 2")
		pass(time.Minute)
		s.wantCalls(&j, "created 1", "created 2", "deleted 2")
	})
}

func TestJoiningAnOrderKeepsDerivedIDs(t *testing.T) {
	t.Parallel()
	inService(t, func(s *service) {
		var j journal
		bill := func(ctx context.Context, text string) error {
			return errors.Join(j.handle(ctx, text), cap.Publish(ctx, cap.NoTx, "billed", "bill", cap.WithDerivedID("")))
		}
		old := s.start(nil, subscribe.To("created", bill), subscribe.To("billed", j.handle))
		s.deliver("", "created")
		pass(time.Minute)
		s.must(old.Stop(s.Context()))
		s.start(nil, subscribe.To("created", bill, subscribe.Sequential("products")), subscribe.To("billed", j.handle))
		_, err := s.operator.Requeue(s.Context(), operator.Received, s.received("created").ID)
		s.must(err)
		pass(10 * time.Minute)
		s.wantCalls(&j, "created", "bill", "created")
	})
}

func TestOldMessagesFollowTheirHandlerIntoAnOrder(t *testing.T) {
	t.Parallel()
	inService(t, func(s *service) {
		var j, audit journal
		brief := func(o *cap.Options) { o.SucceedMessageExpiredAfter = 10 * time.Minute }
		all := subscribe.To("#", audit.handle)
		old := s.start(brief, all,
			subscribe.To("created", func(context.Context, string) error { return subscribe.Snooze(time.Minute) }),
			subscribe.To("deleted", func(context.Context, string) error { return subscribe.Reject(errors.New("no")) }))
		s.deliver("", "created 1", "deleted 0")
		pass(time.Hour)
		s.must(old.Stop(s.Context()))
		failed := s.received("deleted")
		audit.take()

		s.start(brief, append(j.products(subscribe.Sequential("products")), all)...)
		s.deliver("", "deleted 1")
		pass(2 * time.Minute) // the moved message still snoozes
		s.wantCalls(&j, "created 1", "deleted 1")
		res, err := s.operator.Retry(s.Context(), operator.Received, failed.ID)
		s.must(err)
		if res.Overtaken != 1 {
			s.Errorf("the retry after a later message of the order has the result %+v, want one overtaken message", res)
		}
		chosen := operator.Filter{Box: operator.Received, MessageID: failed.MessageID}
		_, err = s.operator.RetryMatching(s.Context(), chosen, operator.Bulk{ConfirmOvertaken: true})
		s.must(err)
		pass(10 * time.Minute)
		s.wantCalls(&j, "deleted 0")
		s.wantCalls(&audit, "deleted 1")
	})
}

func TestMessagesFollowTheirHandlerOutOfAnOrder(t *testing.T) {
	t.Parallel()
	inService(t, func(s *service) {
		var j, deleted, audit journal
		all, subs := subscribe.To("#", audit.handle, subscribe.Ordered(), subscribe.OwnWorkers()), j.products(subscribe.Sequential("products"))
		old := s.start(nil, subs[0], subs[1], all)
		s.deliver("k", lifecycles(0, 3)...)
		pass(1500 * time.Millisecond)
		s.must(old.Stop(s.Context()))
		s.wantCalls(&j, "created 0", "deleted 0", "created 1")

		without := s.start(nil, subs[0], all)
		pass(30 * time.Second)
		s.wantCalls(&j)
		s.must(without.Stop(s.Context()))

		s.start(nil, subs[0], subscribe.To("deleted", deleted.handle), all)
		pass(5 * time.Minute)
		s.wantCalls(&j, "created 2")
		s.wantCalls(&deleted, "deleted 1", "deleted 2")
		s.wantCalls(&audit, lifecycles(0, 3)...)
	})
}

func TestOrderReportsAMessageThatAnImportedMarkDrops(t *testing.T) {
	t.Parallel()
	inService(t, func(s *service) {
		var j journal
		mark := &storage.Record{ID: ids.New(), Version: "v1", Group: "test", Subscriber: "created", Topic: "created", MessageID: "created", Body: []byte(`"created"`)}
		mark.Headers = wire.EncodeHeaders(map[string]string{wire.HeaderImportedMark: mark.ID.String()})
		importer, err := s.store.Join(s.Context(), storage.Instance{Box: storage.Inbox, Version: "v1", Lease: time.Minute})
		s.must(err)
		_, err = importer.Accept(s.Context(), mark)
		s.must(err)
		_, err = importer.Settle(s.Context(), storage.Outcome{ID: mark.ID, Kind: storage.Succeed, After: time.Hour})
		s.must(err)
		s.must(metadata.Open[string](s.store, wire.ImportedMarks).Put(s.Context(), "import", "import", time.Hour))

		bus := s.start(nil, j.products(subscribe.Sequential("products"))...)
		s.deliver("", "created")
		pass(2 * time.Minute)
		s.wantCalls(&j)
		wantText(s, bus.Health(s.Context()).Notes, "gocap replay "+mark.ID.String())
		_, err = s.operator.Requeue(s.Context(), operator.Received, mark.ID.String())
		s.must(err)
		pass(10 * time.Minute)
		s.wantCalls(&j, "created")
	})
}

func TestMessageOfADroppedSubscriptionRepeatsNoChangedHandler(t *testing.T) {
	t.Parallel()
	for _, change := range []subscribe.Option{subscribe.Sequential("products"), subscribe.Ordered()} {
		inService(t, func(s *service) {
			var j journal
			old := s.start(defaultRetries, subscribe.To("#", failAlways), subscribe.To("created", j.handle, subscribe.Name("old")))
			s.deliver("", "created 1")
			pass(time.Second)
			s.must(old.Stop(s.Context()))
			s.start(func(o *cap.Options) { o.UnhandledAfter = 3 * time.Minute }, subscribe.To("created", j.handle, subscribe.Name("old"), change))
			pass(10 * time.Minute)
			s.wantCalls(&j, "created 1")
		})
	}
}

func TestPatternOfAnotherReleaseTakesNoMessageFromAnOrder(t *testing.T) {
	t.Parallel()
	inService(t, func(s *service) {
		var j, audit journal
		subs := j.products(subscribe.Sequential("products"))
		faulty := s.start(defaultRetries, subs[0], subscribe.To("deleted", failAlways, subscribe.Sequential("products")))
		s.deliver("", "deleted 1")
		s.start(nil, subs[0], subscribe.To("#", audit.handle, subscribe.Unrelated("products")))
		s.must(faulty.Stop(s.Context()))
		s.deliver("", "deleted 2", "created 3")
		pass(30 * time.Second)
		s.start(nil, subs...)
		pass(5 * time.Minute)
		s.wantCalls(&j, "deleted 1", "deleted 2", "created 3")
		s.wantCalls(&audit, "deleted 2", "created 3")
	})
}

func TestHandlerIsAddedToAnOrderBesideAPattern(t *testing.T) {
	t.Parallel()
	inService(t, func(s *service) {
		var j, audit journal
		order := subscribe.Sequential("products")
		created := subscribe.To("created", j.handle, order)
		s.start(nil, created, subscribe.To("stock.*", audit.handle))
		s.start(nil, created, subscribe.To("stock.*", audit.handle), subscribe.To("stock.low", j.handle, order))
		s.deliver("", "stock.low 1", "created 2")
		pass(3 * time.Minute)
		s.wantCalls(&j, "stock.low 1", "created 2")
		s.wantCalls(&audit, "stock.low 1")
	})
}

func TestRolloutOutOfASharedOrderOvertakesNothing(t *testing.T) {
	t.Parallel()
	byKey, sequential, other := subscribe.OrderedWith("products"), subscribe.Sequential("products"), subscribe.OrderedWith("other")
	for name, c := range map[string]struct{ before, created, deleted []subscribe.Option }{
		"the order ends":                  {before: []subscribe.Option{byKey}},
		"a sequence ends":                 {before: []subscribe.Option{sequential}, created: []subscribe.Option{subscribe.Ordered()}},
		"the keys give way to a sequence": {before: []subscribe.Option{byKey}, created: []subscribe.Option{sequential}, deleted: []subscribe.Option{sequential}},
		"a sequence gives way to keys":    {before: []subscribe.Option{sequential}, created: []subscribe.Option{byKey}, deleted: []subscribe.Option{byKey}},
		"one handler leaves":              {before: []subscribe.Option{byKey}, deleted: []subscribe.Option{byKey}},
		"one leaves for a new one":        {before: []subscribe.Option{byKey}, created: []subscribe.Option{other}, deleted: []subscribe.Option{byKey}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			inService(t, func(s *service) {
				var j, deleted journal
				release := func(created, ofDeleted []subscribe.Option) []subscribe.Subscription {
					return []subscribe.Subscription{j.products(created...)[0], subscribe.To("deleted", deleted.handle, ofDeleted...)}
				}
				texts := slices.DeleteFunc(lifecycles(0, 100), func(text string) bool { return text[0] == 'd' })
				first := s.start(nil, release(c.before, c.before)...)
				s.deliver("k", texts[:80]...)
				s.start(nil, release(c.created, c.deleted)...)
				restarted := s.start(nil, release(c.before, c.before)...)
				s.start(nil, release(c.created, c.deleted)...)
				s.must(first.Stop(s.Context()))
				pass(15 * time.Second)
				s.deliver("k", texts[80:90]...)
				pass(time.Second)
				s.must(restarted.Stop(s.Context()))
				s.deliver("k", texts[90:]...)
				s.deliver("k", texts...)
				pass(3 * time.Minute)
				s.wantCalls(&j, texts...)
			})
		})
	}
}

func TestOrderReceivesWhileAHandlerLeavesItForUnordered(t *testing.T) {
	t.Parallel()
	inService(t, func(s *service) {
		var j journal
		before := j.products(subscribe.OrderedWith("products"))
		first := s.start(nil, before...)
		s.start(nil, j.products()[0], j.products(subscribe.Unordered())[1])
		s.start(nil, before...)
		s.must(first.Stop(s.Context()))
		s.deliver("k", lifecycles(0, 2)...)
		pass(time.Minute)
		s.wantCalls(&j, lifecycles(0, 2)...)
	})
}

func TestDatabaseOutageDoesNotEndARolloutOutOfAnOrder(t *testing.T) {
	t.Parallel()
	inService(t, func(s *service) {
		var j journal
		var oldIsCutOff, nextIsCutOff atomic.Bool
		unless := func(isCutOff *atomic.Bool) func(*cap.Options) {
			hooks := faultstore.Hooks{Before: func(context.Context, faultstore.Call) error {
				if isCutOff.Load() {
					return errors.New("connection refused")
				}
				return nil
			}}
			return func(o *cap.Options) { o.Storage = faultstore.Wrap(s.store, hooks) }
		}
		s.start(unless(&oldIsCutOff), j.products(subscribe.OrderedWith("products"))...)
		s.start(unless(&nextIsCutOff), j.products()...)
		oldIsCutOff.Store(true)
		nextIsCutOff.Store(true)
		pass(5 * time.Minute)
		nextIsCutOff.Store(false)
		pass(15 * time.Second)
		oldIsCutOff.Store(false)
		pass(2 * time.Minute)
		s.deliver("k", lifecycles(0, 5)...)
		pass(time.Minute)
		s.wantCalls(&j, lifecycles(0, 5)...)
	})
}

func TestRollbackBeforeTheRowsHaveMovedOvertakesNothing(t *testing.T) {
	t.Parallel()
	inService(t, func(s *service) {
		var j journal
		before := j.products(subscribe.OrderedWith("products"))
		texts := slices.DeleteFunc(lifecycles(0, 40), func(text string) bool { return text[0] == 'd' })
		first := s.start(nil, before...)
		s.deliver("k", texts[:35]...)
		_, err := s.operator.Pause(s.Context(), "test", operator.PauseOptions{})
		s.must(err)
		s.start(nil, j.products()...)
		s.must(first.Stop(s.Context()))
		pass(15 * time.Second)
		s.start(nil, before...)
		pass(15 * time.Second)
		_, err = s.operator.Resume(s.Context(), "test")
		s.must(err)
		pass(10 * time.Second)
		s.deliver("k", texts[35:]...)
		pass(time.Minute)
		s.wantCalls(&j, texts...)
	})
}

func TestAnotherRoleOvertakesNothingInARolloutOutOfASharedOrder(t *testing.T) {
	t.Parallel()
	inService(t, func(s *service) {
		var j journal
		texts := slices.DeleteFunc(lifecycles(0, 40), func(text string) bool { return text[0] == 'd' })
		audit := subscribe.To("#", new(journal).handle)
		s.start(nil, audit) // the oldest receiver gets every message
		old := s.start(nil, append(j.products(subscribe.OrderedWith("products")), audit)...)
		s.deliver("k", texts[:35]...)
		s.start(nil, append(j.products(), audit)...)
		s.deliver("k", texts[35:]...)
		pass(10 * time.Second)
		s.must(old.Stop(s.Context()))
		pass(3 * time.Minute)
		s.wantCalls(&j, texts...)
	})
}

func TestAnotherRoleReceivesWhileAnArrivingHandlerHasNoInstance(t *testing.T) {
	t.Parallel()
	inService(t, func(s *service) {
		var j, audited journal
		audit := subscribe.To("#", audited.handle)
		s.start(nil, audit)
		old := s.start(nil, append(j.products(subscribe.OrderedWith("products")), audit)...)
		next := s.start(nil, append(j.products(), audit)...)
		s.deliver("k", "deleted 1")
		pass(10 * time.Second)
		s.wantCalls(&audited, "deleted 1")

		s.must(next.Stop(s.Context()))
		s.must(old.Stop(s.Context()))
		s.deliver("k", "deleted 2")
		pass(time.Minute)
		s.wantCalls(&audited, "deleted 2")
	})
}

package bustest

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/internal/message/ids"
	"github.com/capbus/gocap/internal/message/wire"
	"github.com/capbus/gocap/internal/metadata/groupdef"
	"github.com/capbus/gocap/internal/testkit/faultstore"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
)

// These tests begin with what format 13, or an earlier one, has stored while the handler of "a" joined the order "shared".

// storeRows inserts unowned rows of the topic "a" with the key "k".
func (s *service) storeRows(subscriber string, texts ...string) {
	s.Helper()
	m, err := s.store.Join(s.Context(), storage.Instance{Box: storage.Inbox, Version: "v1", Lease: time.Minute})
	s.must(err)
	for _, text := range texts {
		_, err = m.Accept(s.Context(), &storage.Record{
			ID: ids.New(), Version: "v1", Group: "test", Subscriber: subscriber, Topic: "a", MessageID: text, Key: "k", Shared: true,
			Headers: wire.EncodeHeaders(map[string]string{transport.HeaderKey: "k"}), Body: fmt.Appendf(nil, "%q", text),
		})
		s.must(err)
	}
	s.must(m.Leave(s.Context()))
}

func (s *service) storeDefinition(former []groupdef.Former, subs ...groupdef.Subscription) {
	s.Helper()
	_, err := groupdef.Update(s.Context(), s.store, "v1", "test", func(g *groupdef.Group) error {
		g.Subscriptions = subs
		g.Former = former
		g.Revision = 3
		return nil
	})
	s.must(err)
}

func TestMoveThatFormat13HasLeftEndsInOrder(t *testing.T) {
	t.Parallel()
	a, mark := groupdef.Handler{Name: "a", Topic: "a"}, []string{"a"}
	form := func(name string, arriving, gathering []string) groupdef.Subscription {
		return groupdef.Subscription{Name: name, Handlers: []groupdef.Handler{a}, Order: groupdef.ByKey, Arriving: arriving, Gathering: gathering}
	}
	left := []groupdef.Former{{Handler: a, Subscriber: "a"}}
	copySome := func(s *service) {
		s.storeRows("a", numbered("a", 2, 6)...) // the third has been copied, but not deleted
		s.storeRows("shared", numbered("a", 0, 3)...)
	}
	for state, store := range map[string]func(*service){
		"some rows are copied": func(s *service) {
			s.storeDefinition(left, form("shared", mark, mark))
			copySome(s)
		},
		"a rollback has followed": func(s *service) {
			s.storeDefinition(left, form("shared", mark, mark), form("a", mark, nil))
			copySome(s)
		},
		"no row is copied": func(s *service) {
			s.storeDefinition(left, form("shared", mark, nil))
			s.storeRows("a", numbered("a", 0, 6)...)
		},
		"both forms have run": func(s *service) {
			s.storeDefinition(nil, form("shared", mark, nil), form("a", nil, nil))
			s.storeRows("a", numbered("a", 0, 6)...)
		},
	} {
		for next, order := range map[string]subscribe.Option{"shared": subscribe.OrderedWith("shared"), "own": subscribe.Ordered()} {
			t.Run(state+", and the next order is "+next, func(t *testing.T) {
				t.Parallel()
				inService(t, func(s *service) {
					store(s)
					m := &move{service: s}
					for range 2 {
						s.start(func(o *cap.Options) {
							quiet(o)
							m.slowCopies(o)
						}, subscribe.To("a", m.handled.handle, order))
					}
					s.deliver("k", numbered("a", 6, 9)...)
					pass(2 * time.Minute)
					s.wantCalls(&m.handled, numbered("a", 0, 9)...)
					if d := s.definition(); len(d.Subscriptions) != 1 || d.HasArrivals() || len(d.Subscriptions[0].Gathering) > 0 {
						s.Errorf("the definition is %+v", d)
					}
				})
			})
		}
	}
}

// slowCopies lets new messages arrive while rows are copied.
func (m *move) slowCopies(o *cap.Options) {
	o.Storage = faultstore.Wrap(m.store, faultstore.Hooks{Before: func(_ context.Context, c faultstore.Call) error {
		if c.Method == "TakeOver" {
			time.Sleep(time.Second)
		}
		return nil
	}})
}

func TestRowsThatAreOlderThanAnyDefinitionGoFirst(t *testing.T) {
	t.Parallel()
	for _, subscriber := range []string{"a", groupdef.SetAsideName("shared")} {
		inService(t, func(s *service) {
			s.storeRows(subscriber, numbered("a", 0, 20)...)
			m := &move{service: s}
			s.start(m.slowMoves, subscribe.To("a", m.handled.handle, subscribe.OrderedWith("shared")))
			s.deliver("k", numbered("a", 15, 25)...)
			pass(2 * time.Minute)
			s.wantCalls(&m.handled, numbered("a", 0, 25)...)
		})
	}
}

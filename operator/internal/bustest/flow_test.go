package bustest_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
)

// outline writes a step as topic@publisher[service:state effects...].
func outline(s *operator.Step) string {
	text := s.Topic + "@"
	if s.Published != nil {
		text += s.Published.Service
	}
	for _, d := range s.Deliveries {
		state := "none"
		if d.Received != nil {
			state = d.Received.State.String()
		}
		text += "[" + d.Service + ":" + state
		for _, effect := range d.Caused {
			text += " " + outline(effect)
		}
		text += "]"
	}
	return text
}

func (s *shop) wantFlow(id, want string) operator.Flow {
	s.Helper()
	flow, err := s.services.Flow(s.Context(), id)
	must(s.T, err)
	if got := outline(flow.Root); got != want || flow.Partial {
		s.Fatalf("partial: %t\ngot  %s\nwant %s", flow.Partial, got, want)
	}
	return flow
}

func TestAFlowIsTheSameFromEachOfItsMessages(t *testing.T) {
	t.Parallel()
	inShop(t, func(s *shop) {
		s.open()
		s.place(order{ID: 294})
		id := s.place(order{ID: 295})
		const want = "order.placed@orders[billing:succeeded order.paid@billing[mail:succeeded][shipping:failed]][mail:succeeded]"
		s.wantFlow(s.wantFlow(id, want).Root.Deliveries[0].Caused[0].MessageID, want)
		if _, err := s.services.Flow(s.Context(), "unknown"); !errors.Is(err, operator.ErrNotFound) {
			s.Errorf("an unknown id: %v", err)
		}
	})
}

func TestAFlowFollowsEveryKindOfHandler(t *testing.T) {
	t.Parallel()
	attempts := 0
	for name, sub := range map[string]subscribe.Subscription{
		"reply": subscribe.Reply("order.placed", func(_ context.Context, o order) (order, error) { return o, nil }),
		"batch": subscribe.ToBatch("order.placed", func(ctx context.Context, orders []order) error {
			return cap.Publish(ctx, nil, "order.paid", orders[0], cap.WithCause(subscribe.BatchFromContext(ctx)[0]))
		}),
		"copied headers": subscribe.To("order.placed", func(ctx context.Context, o order) error {
			info, _ := cap.InfoFromContext(ctx)
			return cap.Publish(ctx, nil, "order.paid", o, cap.WithHeader(transport.HeaderCauseID, info.Message.Headers[transport.HeaderCauseID]))
		}),
		"late attempt": subscribe.To("order.placed", func(ctx context.Context, o order) error {
			if attempts++; attempts == 1 {
				return subscribe.RetryAfter(time.Minute, errors.New("later"))
			}
			return forward("order.paid")(ctx, o)
		}),
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			inShop(t, func(s *shop) {
				s.start("orders", subscribe.To("order.paid", func(context.Context, order) error { return nil }))
				s.start("billing", sub)
				id := s.place(order{ID: 1}, cap.WithReplyTo("order.paid"))
				time.Sleep(2 * time.Minute)
				s.wantFlow(id, "order.placed@orders[billing:succeeded order.paid@billing[orders:succeeded]]")
			})
		})
	}
}

func TestAFlowSurvivesTheDeletionOfSentMessages(t *testing.T) {
	t.Parallel()
	inShop(t, func(s *shop) {
		s.open()
		id := s.place(order{ID: 295})
		_, err := s.services[1].DeleteMatching(s.Context(), operator.Filter{Box: operator.Published, Topic: "order.paid"}, operator.Bulk{})
		must(s.T, err)
		s.wantFlow(id, "order.placed@orders[billing:succeeded order.paid@[mail:succeeded][shipping:failed]][mail:succeeded]")
		must(s.T, s.buses["billing"].Stop(s.Context()))
		s.wantFlow(id, "order.placed@orders[billing:succeeded order.paid@[mail:succeeded][shipping:failed]][mail:succeeded]")
	})
}

func TestServicesThatShareTablesAppearOnceInAFlow(t *testing.T) {
	t.Parallel()
	inShop(t, func(s *shop) {
		s.open()
		s.services = append(s.services, s.services[1].Named("invoices"))
		s.wantFlow(s.place(order{ID: 295}), "order.placed@orders[billing:succeeded order.paid@billing[mail:succeeded][shipping:failed]][mail:succeeded]")
	})
}

func TestAFlowKeepsTheFirstEffectsOfAReplayedMessage(t *testing.T) {
	t.Parallel()
	inShop(t, func(s *shop) {
		s.start("orders")
		s.start("billing", subscribe.To("order.placed", forward("order.paid")))
		id := s.place(order{})
		// Replies and saga commands also name the id in another header.
		later := cap.Outgoing{Topic: "other", Msg: 1, Opts: []cap.PublishOption{cap.WithHeader("order", id), cap.WithDelay(time.Hour)}}
		must(s.T, s.buses["billing"].PublishMany(s.Context(), cap.NoTx, slices.Repeat([]cap.Outgoing{later}, 300)...))
		_, err := s.services[1].Replay(s.Context(), operator.Filter{Box: operator.Received, MessageID: id}, operator.Bulk{ConfirmReplay: true})
		must(s.T, err)
		time.Sleep(10 * time.Second)
		flow, err := s.services.Flow(s.Context(), id)
		must(s.T, err)
		if got := outline(flow.Root); got != "order.placed@orders[billing:succeeded order.paid@billing order.paid@billing]" {
			s.Errorf("got %s", got)
		}
	})
}

func TestALongFlowIsBounded(t *testing.T) {
	t.Parallel()
	inShop(t, func(s *shop) {
		s.start("orders", subscribe.To("order.placed", func(ctx context.Context, o order) error {
			if o.ID++; o.ID > 200 {
				return nil
			}
			return cap.Publish(ctx, nil, "order.placed", o)
		}))
		flow, err := s.services.Flow(s.Context(), s.place(order{}))
		must(s.T, err)
		if steps := strings.Count(outline(flow.Root), "@"); steps != 60 || !flow.Partial {
			s.Errorf("%d steps, partial: %t", steps, flow.Partial)
		}
	})
}

func TestALockedServiceDelaysNoOtherForLong(t *testing.T) {
	t.Parallel()
	inShop(t, func(s *shop) {
		s.open()
		id := s.place(order{ID: 295})
		s.locked.Store("mail")
		for name, read := range map[string]func() []operator.ServiceError{
			"flow": func() []operator.ServiceError {
				return s.wantFlow(id, "order.placed@orders[billing:succeeded order.paid@billing[shipping:failed]]").Failed
			},
			"search": func() []operator.ServiceError {
				return s.wantMatches(operator.Search{Text: "address"}, "shipping/order.paid/error").Failed
			},
			"topics": func() []operator.ServiceError {
				_, failed := s.services.Topics(s.Context())
				return failed
			},
		} {
			start := time.Now()
			failed := read()
			if took := time.Since(start); took > 2*time.Second || len(failed) != 1 || failed[0].Service != "mail" || !errors.Is(failed[0].Err, operator.ErrUnavailable) {
				s.Errorf("%s: %v after %v", name, failed, took)
			}
		}
	})
}

func TestWatchLetsSlowWorkFinish(t *testing.T) {
	t.Parallel()
	inShop(t, func(s *shop) {
		s.open()
		must(s.T, s.services[0].Watch(s.Context(), func(ctx context.Context) error {
			time.Sleep(time.Minute)
			return ctx.Err()
		}))
	})
}

func TestTopicsShowPublishersSubscribersAndFailures(t *testing.T) {
	t.Parallel()
	inShop(t, func(s *shop) {
		s.open()
		s.place(order{ID: 294})
		s.place(order{ID: 295})
		topics, failed := s.services.Topics(s.Context())
		var got []string
		for _, topic := range topics {
			line := topic.Publishers[0].Service + " " + topic.Name
			for _, l := range topic.Subscribers {
				line += fmt.Sprintf(" %s:%s", l.Group, l.Failed)
			}
			got = append(got, line)
		}
		const want = "billing order.paid mail:0 shipping:1; orders order.placed billing:0 mail:0; shipping parcel.sent"
		if strings.Join(got, "; ") != want || len(failed) > 0 {
			s.Errorf("got %q, %v", got, failed)
		}
	})
}

func TestTopicsMatchWildcardsAndPrefixesBeforeTheFirstMessage(t *testing.T) {
	t.Parallel()
	inShop(t, func(s *shop) {
		s.topicPrefix = "eu"
		s.open()
		s.start("audit", subscribe.To("stock.#", forward("unused")))
		topics, _ := s.services.Topics(s.Context())
		var got []string
		for _, topic := range topics {
			line := topic.Name
			for _, l := range topic.Subscribers {
				line += " " + l.Group
			}
			got = append(got, line)
		}
		if want := "eu.order.paid mail shipping; eu.order.placed billing mail; eu.stock.# audit"; strings.Join(got, "; ") != want {
			s.Errorf("got %q", got)
		}
	})
}

func TestAFlowSurvivesTheDeletionOfARowInItsMiddle(t *testing.T) {
	t.Parallel()
	for box, want := range map[operator.Box]string{
		operator.Received:  "order.placed@orders[billing:none order.paid@billing[mail:succeeded][shipping:failed]][mail:succeeded]",
		operator.Published: "order.placed@orders[billing:succeeded order.paid@[mail:succeeded][shipping:failed]][mail:succeeded]",
	} {
		inShop(t, func(s *shop) {
			s.open()
			s.place(order{ID: 294}) // the outbox keeps an older message
			id := s.place(order{ID: 295})
			billing := s.services[1]
			newest, err := billing.List(s.Context(), operator.Filter{Box: box}, operator.Page{Limit: 1})
			must(s.T, err)
			_, err = billing.Delete(s.Context(), box, newest.Messages[0].ID)
			must(s.T, err)
			if !s.wantFlow(id, want).Removed {
				t.Errorf("the flow does not note the deletion in %s", box)
			}
			time.Sleep(time.Second)
			if later, err := s.services.Flow(s.Context(), s.place(order{ID: 296})); err != nil || later.Removed {
				t.Errorf("a later flow: %+v, %v", later, err)
			}
		})
	}
}

func TestAFlowIgnoresADeletionThatCannotHaveHiddenItsSteps(t *testing.T) {
	t.Parallel()
	inShop(t, func(s *shop) {
		s.open()
		id := s.place(order{ID: 294})
		other := s.place(order{ID: 295})
		orders, shipping := s.services[0], s.services[3]
		inbox, err := shipping.DeleteMatching(s.Context(), operator.Filter{Box: operator.Received, States: []operator.State{operator.Failed}}, operator.Bulk{})
		must(s.T, err)
		outbox, err := orders.Delete(s.Context(), operator.Published, other)
		must(s.T, err)
		if flow, err := s.services.Flow(s.Context(), id); err != nil || flow.Removed || inbox.Done+outbox.Done != 2 {
			t.Errorf("after %d and %d deletions: %+v, %v", inbox.Done, outbox.Done, flow, err)
		}
	})
}

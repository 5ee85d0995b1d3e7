package dashboard_test

import (
	"context"
	"errors"
	"log/slog"
	"net/http"
	"reflect"
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/dashboard"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/storage/memstore"
	"github.com/capbus/gocap/subscribe"
)

// confirmAndApply opens a confirmation, and applies it to the number of messages that it must show.
func (s *site) confirmAndApply(target, count string) {
	s.Helper()
	s.open("POST", s.confirmation(s.get(target, `id="count">`+count+`<`))+"&most="+count, `id="count">`+count+`<`, "finished")
}

func TestRetryingMessagesCanBeRunGivenUpAndErased(t *testing.T) {
	t.Parallel()
	inSite(t, func(s *site) {
		done := 0
		bus := s.startService(subscribe.To("order.placed", func(context.Context, order) error {
			if !s.fixed.Load() {
				return subscribe.RetryAfter(time.Hour, errors.New("gateway is down"))
			}
			done++
			return nil
		}, subscribe.Group("ledger"), subscribe.Concurrency(1)))
		defer func() { must(s.T, bus.Stop(s.Context())) }()
		s.configure(dashboard.Config{Bus: bus})
		var ids []string
		for i := range int64(5) {
			ids = append(ids, s.publish(order{ID: 7770 + i}))
		}
		time.Sleep(time.Minute)
		s.fixed.Store(true)

		s.confirmAndApply(s.find(s.get("search?q="+ids[0], "7770"), "confirm?action=erase"), "1")
		s.get("search?q="+ids[0], "Its content was erased")
		s.wantAbsent("messages", ":7770")

		s.wantStatus(s.do("ops", "GET", "confirm?action=give-up&ticked=1&box=received"), http.StatusBadRequest, "nothing ticked")
		row := s.find(s.get("search?q="+ids[1]), "confirm?action=give-up")
		s.confirmAndApply(row+"&ticked=1", "1")
		s.get("search?q="+ids[1], "an operator gave up")

		s.open("POST", s.find(s.get("search?q="+ids[2]), "apply?action=run-now"), `class="badge succeeded"`)
		s.confirmAndApply(s.find(s.get("failures?state=retrying"), "confirm?action=run-now"), "2")
		if must(s.T, bus.Stop(s.Context())); done != 3 {
			s.Errorf("%d messages were handled, want 3", done)
		}
		s.get("audit", "run-now", "give-up", "erase", ids[0], ids[1], ids[2])
	})
}

func TestAMessageExplainsItsFailure(t *testing.T) {
	t.Parallel()
	inSite(t, func(s *site) {
		const trace = "4bf92f3577b34da6a3ce929d0e0e4736"
		bus := s.startService(subscribe.To("order.placed", func(context.Context, order) error {
			time.Sleep(20 * time.Second)
			panic("no price")
		}, subscribe.Group("ledger"), subscribe.Timeout(time.Minute), subscribe.FailedRetryCount(1)))
		defer func() { must(s.T, bus.Stop(s.Context())) }()
		s.configure(dashboard.Config{Bus: bus, TraceURL: "https://jaeger.example/trace/{trace_id}"})
		id := s.publish(order{}, cap.WithHeader("traceparent", "00-"+trace+"-00f067aa0ba902b7-01"))
		time.Sleep(12 * time.Second)
		for _, target := range []string{"", "instances"} {
			s.get(target, `id="running"`, id)
		}
		s.get("search?q="+id, "An attempt has been running for")
		time.Sleep(18 * time.Second)
		s.get("search?q="+id, "Last attempts", "<td>20 s</td>", "control_test.go:", "Last failure", `href="https://jaeger.example/trace/`+trace+`"`)
		s.get("search?q="+trace, id, "failed 10 s ago")
	})
}

func TestButtonsChangeOnlyTheTickedRows(t *testing.T) {
	t.Parallel()
	for action, want := range map[string]string{"retry": "1", "replay": "1", "erase": "2", "delete": "2"} {
		t.Run(action, func(t *testing.T) {
			t.Parallel()
			inSite(t, func(s *site) {
				for range 3 {
					s.publish(order{Error: "declined"})
				}
				list := func() []*operator.Message {
					l, err := s.op.List(s.Context(), operator.Filter{Box: operator.Received}, operator.Page{})
					must(s.T, err)
					return l.Messages
				}
				before := list() // the newest two are a failed and a succeeded row
				s.fixed.Store(true)
				page := s.get("confirm?ticked=1&box=received&action="+action+"&id="+before[0].ID+"&id="+before[1].ID, `id="count">`+want+`<`)
				s.open("POST", s.find(page, "apply?")+"&repeat_effects=yes&most="+want, `id="count">`+want+`<`, "finished")
				if after := list(); !reflect.DeepEqual(after[len(after)-4:], before[2:]) {
					s.Error("rows that were not ticked have changed")
				}
			})
		})
	}
}

func TestCompactedMessageSaysWhyItHasNoBody(t *testing.T) {
	t.Parallel()
	inSite(t, func(s *site) {
		bus, err := cap.New(cap.Options{
			Storage: memstore.New(memstore.Config{}), Transport: s.bus.Options().Transport, KeepOnlyIDsFor: time.Hour, Registry: &subscribe.Registry{},
			Subscriptions: []subscribe.Subscription{subscribe.To("order.placed", func(context.Context, order) error { return nil }, subscribe.Group("ledger"))},
			Logger:        slog.New(slog.DiscardHandler),
		})
		must(s.T, err)
		must(s.T, bus.Start(s.Context()))
		defer func() { must(s.T, bus.Stop(s.Context())) }()
		s.configure(dashboard.Config{Bus: bus})
		id := s.publish(order{ID: 7770})
		time.Sleep(time.Minute)
		s.get("search?q="+id, "Options.KeepOnlyIDsFor", `class="badge succeeded"`)
		s.wantAbsent("search?q="+id, "action=replay")
	})
}

func TestAConfirmationThatIsSentTwiceLeavesNewMessagesAlone(t *testing.T) {
	t.Parallel()
	inSite(t, func(s *site) {
		s.publish(order{Error: "declined"})
		apply := s.confirmation(s.get("confirm?action=delete&state=failed")) + "&most=1"
		s.publish(order{Error: "declined"})
		s.open("POST", apply, `id="count">1<`)
		s.open("POST", apply, `id="count">0<`)
	})
}

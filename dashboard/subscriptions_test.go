package dashboard_test

import (
	"context"
	"net/http"
	"slices"
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/subscribe"
)

func TestASubscriptionIsPausedAndResumed(t *testing.T) {
	t.Parallel()
	inSite(t, func(s *site) {
		confirmation := s.get(s.find(s.get("subscriptions"), "confirm?action=pause-subscription&amp;group=mail"), "without using attempts")
		pause := s.find(confirmation, "apply?") + "&reason=bounces"
		s.wantStatus(s.do("guest", http.MethodPost, pause), http.StatusForbidden, "a viewer's pause")
		page := s.open(http.MethodPost, pause, "paused on 1 of 1 instances", "bounces")
		s.publish(order{})
		time.Sleep(10 * time.Minute)
		s.wantRuns(1, 0)
		s.get("", "Needs attention", "Subscription order.placed of group mail was paused by ops")
		s.get("subscriptions", `"Backlog"><strong>1<`, `"Backlog"><strong>0<`, `<path d="M50 20v-20h1V20z"/>`)
		s.wantAbsent("", "have been due")
		s.open(http.MethodPost, s.find(page, "apply?action=resume-subscription"))
		s.wantRuns(1, 1)
		s.wantStatus(s.do("ops", http.MethodGet, "confirm?action=pause-subscription&group=mail&subscriber=x"), http.StatusNotFound, "an unknown name")
		s.wantStatus(s.do("ops", http.MethodPost, "apply?action=pause-subscription&group=mail"), http.StatusBadRequest, "no name")
	})
}

func TestSubscriptionWithoutAnInstanceIsShownAndRemoved(t *testing.T) {
	t.Parallel()
	inSite(t, func(s *site) {
		opts := s.bus.Options()
		opts.Registry = &subscribe.Registry{}
		opts.Subscriptions = append(slices.Clip(opts.Subscriptions), subscribe.To("order.*", func(context.Context, order) error { return nil }, subscribe.Group("mail")))
		worker, err := cap.New(opts)
		must(s.T, err)
		must(s.T, worker.Start(s.Context()))
		const removal = "confirm?action=remove-subscription"
		s.wantAbsent("subscriptions", removal)
		s.wantStatus(s.do("ops", http.MethodGet, removal+"&group=mail&subscriber=order.*"), http.StatusConflict, "a running subscription")
		s.wantStatus(s.do("ops", http.MethodGet, removal+"&group=mail&subscriber=x"), http.StatusNotFound, "an unknown name")

		must(s.T, worker.Stop(s.Context()))
		s.publish(order{})
		s.publish(order{})
		time.Sleep(10 * time.Minute)
		page := s.get("subscriptions", "waits for an instance", `"Backlog"><strong>2<`)
		page = s.get(s.find(page, removal), `id="count">2<`)
		s.open(http.MethodPost, s.find(page, "apply?action=remove-subscription"))
		time.Sleep(time.Minute)
		s.wantAbsent("subscriptions", removal)
		s.get(s.find(s.get("audit", "remove-subscription"), "change?"), "Subscription removed", "order.*", `id="count">2<`)
	})
}

func TestSiblingsAreNamedInAPauseAndInTheBlockedKeys(t *testing.T) {
	t.Parallel()
	inSite(t, func(s *site) {
		snooze := func(context.Context, order) error { return subscribe.Snooze(time.Hour) }
		opts := s.bus.Options()
		opts.Registry = &subscribe.Registry{}
		opts.Subscriptions = append(slices.Clip(opts.Subscriptions),
			subscribe.To("parcel.packed", snooze, subscribe.Group("post")), subscribe.To("parcel.sent", snooze, subscribe.Group("post")))
		worker, err := cap.New(opts)
		must(s.T, err)
		must(s.T, worker.Start(s.Context()))
		defer func() { must(s.T, worker.Stop(s.Context())) }()
		for _, topic := range []string{"parcel.packed", "parcel.sent"} {
			must(s.T, worker.Publish(s.Context(), cap.NoTx, topic, order{}, cap.WithKey("parcel-7")))
		}
		time.Sleep(10 * time.Minute)
		s.get("confirm?action=pause-subscription&group=post&subscriber=parcel.packed", "an earlier message with its key: parcel.sent")
		overview := s.get("", "parcel-7", ">parcel.packed</a>")
		s.get(s.find(overview, "messages?box=received&amp;group=post&amp;key=parcel-7&amp;order=oldest&amp;state="), ">parcel.sent<")
		s.wantAbsent("", "have been due")
	})
}

package dashboard_test

import (
	"context"
	"encoding/json"
	"net/http"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/dashboard"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/subscribe"
)

func ignoreOrder(context.Context, order) error { return nil }

func TestPagesNameThePauseForWhichSiblingsWait(t *testing.T) {
	t.Parallel()
	shop := subscribe.Group("shop")
	inSiteWith(t, []subscribe.Subscription{
		subscribe.To("cart.changed", ignoreOrder, shop, subscribe.Name("charge")), subscribe.To("cart.changed", ignoreOrder, shop, subscribe.Name("mail")),
		subscribe.To("cart.shipped", ignoreOrder, shop, subscribe.Name("ship")),
	}, func(s *site) {
		const confirm = "confirm?action=pause-subscription&group=shop&subscriber=mail"
		page := s.get(confirm, "with its key: charge, ship")
		s.wantNone(page+s.get(confirm+"&lang=zh", "charge, ship"), "whole group", "整个消费组", "saga participants")
		s.open(http.MethodPost, s.find(page, "apply?action=pause-subscription")+"&reason=template")
		time.Sleep(10 * time.Second)
		shipped := cap.NewID()
		must(s.T, s.bus.Publish(s.Context(), cap.NoTx, "cart.changed", order{}, cap.WithKey("cart-1")))
		must(s.T, s.bus.Publish(s.Context(), cap.NoTx, "cart.shipped", order{}, cap.WithKey("cart-1"), cap.WithID(shipped)))
		time.Sleep(time.Minute)
		s.get("", `id="blocked"`, "cart-1", "mail was paused by")
		s.wantNone(s.get("subscriptions", "waits for the pause of mail"), "whole group")
		s.get("message?box=received&id="+shipped, "Its key waits for subscription mail, which was paused by ops", "template")
	})
}

func TestThePauseOfAParticipantWarnsOfTimeouts(t *testing.T) {
	t.Parallel()
	inSite(t, func(s *site) {
		report, err := json.Marshal(operator.Instance{Version: "v1", Subscriptions: []operator.Subscription{
			{Group: "stock", Name: "stock.reserve", Topic: "stock.reserve", SagaParticipant: true},
		}})
		must(s.T, err)
		must(s.T, s.store.PutEntry(s.Context(), storage.Entry{Kind: "instance", Name: "stock", Value: report}, 0))
		const warning = "will time out if the pause outlasts their timeout"
		s.get("confirm?action=pause-subscription&group=stock&subscriber=stock.reserve", warning)
		page := s.get(s.find(s.get("subscriptions"), "confirm?action=pause&"), warning, "stock.reserve")
		s.open(http.MethodPost, s.find(page, "apply?action=pause&")+"&reason=inventory", "stock was paused by")
		s.wantStatus(s.do("ops", http.MethodGet, "confirm?action=pause&group=typo"), http.StatusNotFound, "an unknown group")
	})
}

func TestOverviewSaysSinceWhenAGroupHasNoInstance(t *testing.T) {
	t.Parallel()
	inSite(t, func(s *site) {
		worker := s.startWith(func(o *cap.Options) { o.Transport = adoptedQueues{o.Transport} }, "parcel.sent", subscribe.Group("night"))
		time.Sleep(100 * time.Minute)
		s.wantNone(s.get(""), "no instance")
		must(s.T, worker.Stop(s.Context()))
		stopped := time.Now()
		time.Sleep(3 * time.Hour)
		s.get("", "No problems found", "Group night has had no instance since", "Its new messages wait in the broker", "do not receive: ?")
		stats, err := s.op.Stats(s.Context())
		must(s.T, err)
		groups, err := s.op.UnservedGroups(s.Context(), stats)
		if err != nil || len(groups) != 1 || stopped.Sub(groups[0].Since).Abs() > 2*time.Minute {
			s.Errorf("got %+v, want one group since %v: %v", groups, stopped, err)
		}
		_, err = s.op.RemoveSubscription(s.Context(), operator.SubscriptionID{Group: "night", Subscriber: "parcel.sent"}, operator.RemoveOptions{})
		must(s.T, err)
		s.wantNone(s.get(""), "no instance")
	})
}

func TestFailuresOffersNoRetryAfterARemovalAndListsRealOnesFirst(t *testing.T) {
	t.Parallel()
	inSite(t, func(s *site) {
		s.publish(order{ID: 1, Error: "declined"})
		must(s.T, s.startWith(func(*cap.Options) {}, "parcel.sent", subscribe.Group("billing")).Stop(s.Context()))
		id := ""
		for range operator.MaxGrouped + 500 {
			id = cap.NewID()
			must(s.T, s.bus.Publish(s.Context(), cap.NoTx, "parcel.sent", order{}, cap.WithID(id)))
		}
		time.Sleep(2 * time.Minute)
		_, err := s.op.RemoveSubscription(s.Context(), operator.SubscriptionID{Group: "billing", Subscriber: "parcel.sent"}, operator.RemoveOptions{})
		must(s.T, err)
		first, givenUp, _ := strings.Cut(s.get("failures", "The subscription was removed"), "data-withdrawn")
		if !strings.Contains(first, "declined") || !strings.Contains(first, "Retry all…") || strings.Contains(givenUp, "Retry all…") {
			s.Errorf("the page is %s%s", first, givenUp)
		}
		s.configure(dashboard.Config{Bus: s.bus, AllowEdit: true})
		s.wantNone(s.get("message?box=received&id="+id, "The subscription was removed"), "action=retry", "Edit and retry")
		s.get("messages?box=received&state=failed&subscriber=order.placed", `value="retry"`)
		s.wantNone(s.get("messages?box=received&state=failed&subscriber=parcel.sent", id), `value="retry"`)
	})
}

func TestAScheduleWhoseMessageIsGivenUpIsNotFailing(t *testing.T) {
	t.Parallel()
	inSite(t, func(s *site) {
		must(s.T, s.startWith(func(*cap.Options) {}, "report", subscribe.Group("billing")).Stop(s.Context()))
		hourly := func(o *cap.Options) {
			o.Schedules = []cap.Schedule{{Name: "hourly", Every: time.Hour, Topic: "report"}}
		}
		scheduler := s.startWith(hourly, "other", subscribe.Group("billing"))
		defer func() { must(s.T, scheduler.Stop(s.Context())) }()
		time.Sleep(70 * time.Minute)
		removal, err := s.op.RemoveSubscription(s.Context(), operator.SubscriptionID{Group: "billing", Subscriber: "report"}, operator.RemoveOptions{})
		if err != nil || removal.Done != 1 {
			s.Fatalf("the removal is %+v: %v", removal, err)
		}
		s.wantNone(s.get("schedules", "badge active"), "badge failing")
	})
}

// scanFields returns the hidden fields of a dialog's form.
func scanFields(page string) url.Values {
	_, dialog, _ := strings.Cut(page, `id="scan"`)
	return fields(dialog)
}

func TestARefusedEditLeadsBackToItsText(t *testing.T) {
	t.Parallel()
	for name, meanwhile := range map[string]func(*site, *operator.Message) (operator.Result, error){
		"another edit": func(s *site, m *operator.Message) (operator.Result, error) {
			return s.op.EditAndRetry(s.Context(), m.ID, operator.Edit{Digest: m.BodyDigest(), Body: []byte(`{"Error":"other"}`)})
		},
		"a success": func(s *site, m *operator.Message) (operator.Result, error) {
			s.fixed.Store(true)
			return s.op.Retry(s.Context(), operator.Received, m.ID)
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			inSite(t, func(s *site) {
				s.configure(dashboard.Config{Bus: s.bus, AllowEdit: true})
				s.publish(order{ID: 1, Error: "declined"})
				l, err := s.op.List(s.Context(), operator.Filter{Box: operator.Received, Group: "billing"}, operator.Page{Content: true})
				must(s.T, err)
				m := l.Messages[0]
				diff := s.post("edit?id="+m.ID, url.Values{"digest": {m.BodyDigest()}, "text": {`{"ID":424242}`}}).Body.String()
				_, err = meanwhile(s, m)
				must(s.T, err)
				time.Sleep(time.Minute)
				refusal := s.post(s.find(diff, "apply?action=edit"), scanFields(diff))
				s.wantStatus(refusal, http.StatusConflict, "the edit")
				page := refusal.Body.String()
				editor := s.post(s.find(page, "edit?id="), scanFields(page)).Body.String()
				if !strings.Contains(page, "Back to the text") || !strings.Contains(editor, "424242}</textarea>") {
					s.Errorf("the refusal is %s\nand the editor %s", page, editor)
				}
			})
		})
	}
}

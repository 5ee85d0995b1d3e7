package dashboard_test

import (
	"context"
	"encoding/base64"
	"errors"
	"net/http"
	"strings"
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/dashboard"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/saga/sagastate"
	"github.com/capbus/gocap/subscribe"
)

func (s *site) failedIn(group string) []*operator.Message {
	s.Helper()
	l, err := s.op.List(s.Context(), operator.Filter{Box: operator.Received, Group: group, States: []operator.State{operator.Failed}}, operator.Page{Oldest: true, Content: true})
	must(s.T, err)
	return l.Messages
}

func TestDeleteAllLeavesAMessageThatFailsAfterTheCount(t *testing.T) {
	t.Parallel()
	inSite(t, func(s *site) {
		older := s.publish(order{ID: 1, Error: "declined"})
		s.publish(order{ID: 2, Error: "declined"})
		apply := s.confirmation(s.get("confirm?action=delete&state=failed", `id="count">2<`))
		s.open(http.MethodPost, "apply?action=retry&id="+s.failedIn("billing")[0].ID)
		s.open(http.MethodPost, apply+"&most=2", `id="count">1<`, "Changed since the count, and left alone: 1")
		if left := s.failedIn("billing"); len(left) != 1 || left[0].MessageID != older {
			s.Errorf("left: %+v", left)
		}
	})
}

func TestRetryAllLeavesASagaThatGetsStuckAfterTheCount(t *testing.T) {
	t.Parallel()
	inSite(t, func(s *site) {
		stuck := sagastate.Call{Op: sagastate.Compensate, Stuck: true, Error: "closed"}
		s.putSaga(sagastate.Saga{ID: "2"}, stuck)
		page := s.get("confirm?action=retry+sagas", `id="count">1<`)
		late := s.putSaga(sagastate.Saga{ID: "1"}, stuck)
		s.open(http.MethodPost, s.confirmation(page)+"&most=1", `id="count">1<`)
		s.get(late, "badge attention")
		s.get("saga?name=checkout&id=2", "badge running")
	})
}

func TestAnOvertakenMessageNeedsItsOwnConfirmation(t *testing.T) {
	t.Parallel()
	for name, opts := range map[string][]subscribe.Option{"ordered": nil, "latest only": {subscribe.LatestOnly()}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			prices, outage := make(chan int, 10), make(chan struct{}, 10)
			update := func(_ context.Context, price int) error {
				select {
				case <-outage:
					return subscribe.Reject(errors.New("outage"))
				default:
					prices <- price
					return nil
				}
			}
			sub := subscribe.To("price", update, append(opts, subscribe.Group("shop"), subscribe.Ordered())...)
			inSiteWith(t, []subscribe.Subscription{sub}, func(s *site) {
				s.configure(dashboard.Config{Bus: s.bus, AllowEdit: true})
				publish := func(key string, price int) {
					must(s.T, s.bus.Publish(s.Context(), cap.NoTx, "price", price, cap.WithKey(key)))
					time.Sleep(time.Second)
				}
				wantPrice := func(want int) {
					s.Helper()
					if len(prices) != 1 || <-prices != want {
						s.Fatalf("the handler has not had just the price %d", want)
					}
				}
				for price, key := range []string{"tea", "tea", "coffee"} {
					outage <- struct{}{}
					publish(key, price)
				}
				time.Sleep(2 * time.Hour)
				publish("tea", 3)
				succeeded, err := s.op.List(s.Context(), operator.Filter{Box: operator.Received, Group: "shop"}, operator.Page{Limit: 1})
				must(s.T, err)
				later := succeeded.Messages[0].MessageID
				wantPrice(3)
				failed := s.failedIn("shop")

				const leftOut, checkbox = "a later message of their key has run, or may have: ", `name="overtaken" value="yes" required`
				all := s.get("confirm?action=retry&group=shop", `id="count">1<`, leftOut+"2")
				s.open(http.MethodPost, s.confirmation(all)+"&most=1", `id="count">1<`, leftOut+"2")
				wantPrice(2)

				one := s.open(http.MethodPost, "apply?action=retry&id="+failed[0].ID, `id="count">0<`, leftOut+"1")
				included := s.get(s.find(one, "confirm?action=retry&amp;id="+failed[0].ID+"&amp;overtaken"), `id="count">1<`, checkbox)
				s.open(http.MethodPost, s.confirmation(included)+"&most=1&overtaken=yes", `id="count">1<`)
				wantPrice(0)

				edit := "id=" + failed[1].ID + "&digest=" + failed[1].BodyDigest()
				s.open(http.MethodPost, "edit?text=4&"+edit, checkbox, "a later message with its key has succeeded", later)
				apply := "apply?action=edit&body=" + base64.RawURLEncoding.EncodeToString([]byte("4")) + "&" + edit
				if w := s.do("ops", http.MethodPost, apply); w.Code != http.StatusConflict || !strings.Contains(w.Body.String(), "a later message with its key has succeeded") {
					s.Errorf("an edit without the confirmation gives %d: %s", w.Code, w.Body)
				}
				s.open(http.MethodPost, apply+"&overtaken=yes")
				wantPrice(4)
			})
		})
	}
}

func TestAFailedMessageExpiresOnlyOnceItIsErased(t *testing.T) {
	t.Parallel()
	inSite(t, func(s *site) {
		s.publish(order{ID: 1, Error: "declined"})
		m := s.failedIn("billing")[0]
		if !m.ExpiresAt.IsZero() || !m.Finished() {
			s.Errorf("the failed message is %+v", m)
		}
		s.wantNone(s.get("message?id="+m.ID, "an operator retries or deletes it"), `data-refresh-seconds="5"`)
		_, err := s.op.Erase(s.Context(), operator.Received, m.ID)
		must(s.T, err)
		if keep := time.Until(s.failedIn("billing")[0].ExpiresAt); keep.Round(time.Minute) != 15*24*time.Hour {
			s.Errorf("the erased message is kept for %v", keep)
		}
	})
}

package dashboard_test

import (
	"net/http"
	"net/url"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/dashboard"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/saga/sagastate"
	"github.com/capbus/gocap/storage/memstore"
)

func TestListsCoverAllServices(t *testing.T) {
	t.Parallel()
	inSite(t, func(s *site) {
		first := memstore.New(memstore.Config{})
		s.configure(dashboard.Config{Services: []dashboard.Service{{Name: "idle", Storage: first}, {Name: "shop", Bus: s.bus}}})
		s.putSaga(sagastate.Saga{ID: "17"}, sagastate.Call{Op: sagastate.Compensate, Stuck: true, Error: "closed"})
		s.publish(order{Error: "declined"}, cap.WithHeader("org", "acme"))
		s.publish(order{}, cap.WithDelay(time.Hour))

		s.get("sagas?name=checkout&id=17", "checkout · 17", `href="sagas?service=shop"`)
		s.wantStatus(s.do("ops", http.MethodGet, "saga?name=checkout&id=18"), http.StatusNotFound, "a saga of no service")
		s.get(s.find(s.get("sagas?status=attention", "closed"), "confirm?"), `id="count">1<`)
		s.get(s.find(s.get("tenants?tenant_header=org", "acme"), "messages?service=shop&amp;state=failed"), "declined")
		choice := s.get("messages?box=published&state=delayed")
		s.wantText(choice, "Backlog Failed Delayed idle 0 0 0 shop 0 1 1")
		s.get(s.find(choice, "messages?box=published&amp;service=shop"), "badge delayed")

		idle, err := operator.New(first, operator.Config{})
		must(t, err)
		for i := range 60 {
			time.Sleep(time.Second)
			_, err := []*operator.Operator{idle, s.op}[i%2].Pause(s.Context(), "g"+strconv.Itoa(i), operator.PauseOptions{Force: true})
			must(t, err)
		}
		newest := s.get("audit", "g59&#34;", "g10&#34;")
		older := s.get(s.find(newest, "audit?after"), "g9&#34;", "g0&#34;")
		if got := strings.Count(newest+older, `href="change?`); got != 60 {
			t.Errorf("the two pages have %d entries, want 60", got)
		}
		s.get(s.find(older, "change?"), "g9&#34;")
	})
}

func TestAChangeReturnsToWhereItBegan(t *testing.T) {
	t.Parallel()
	inServices(t, dashboard.Config{}, func(s *site, _ *atomic.Bool) {
		s.publish(order{Error: "declined"})
		time.Sleep(10 * time.Second)
		const allServices = `title="Service">All services<`
		s.open(http.MethodPost, s.find(s.get("subscriptions"), "apply?action=pause&amp;group=mail"), allServices, "paused on 1 of 1")
		s.open(http.MethodPost, s.find(s.get(s.find(s.get("subscriptions"), "confirm?action=set-workers")), "apply?")+"&workers=3", allServices)
		s.wantNone(s.open(http.MethodPost, s.find(s.get("subscriptions?service=shop"), "apply?action=resume")), allServices)

		const back = `href="failures?topic=order.placed">Back<`
		confirmation := s.get(s.find(s.get("failures?topic=order.placed"), "confirm?"), back)
		s.open(http.MethodPost, s.confirmation(confirmation)+"&most=1", back, `href="./">Overview`)

		for _, foreign := range []string{"https://example.com/failures", "//example.com", "../audit", "javascript:alert(1)"} {
			s.wantAbsent("confirm?action=retry&service=shop&via="+url.QueryEscape(foreign), ">Back<")
		}
	})
}

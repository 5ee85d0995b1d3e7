package dashboard_test

import (
	"net/http"
	"net/url"
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/dashboard"
	"github.com/capbus/gocap/operator"
)

func TestAMistakeIsShownInItsForm(t *testing.T) {
	t.Parallel()
	inSite(t, func(s *site) {
		const workers = "apply?action=set-workers&group=mail&subscriber=order.placed&workers=7&reason=sale"
		for _, c := range []struct{ method, target, mistake, kept string }{
			{http.MethodPost, workers + "&hours=9000", "at most 8760", `value="9000"`},
			{http.MethodPost, workers + "&hours=9000&lang=zh", "不超过 8760", `value="sale"`},
			{http.MethodGet, "sagas?id=17", "so give both", `name="id" value="17"`},
			{http.MethodGet, "sagas?id=17&lang=zh", "请同时填写", `name="id" value="17"`},
			{http.MethodGet, "messages?tenant=acme", "name the tenant header", `name="tenant" value="acme"`},
			{http.MethodGet, "search?q=x&from=2026-02-01&before=2026-01-01", "before", `value="2026-02-01"`},
		} {
			w := s.do("ops", c.method, c.target)
			s.wantStatus(w, http.StatusBadRequest, c.target)
			s.wantParts(w.Body.String(), `id="mistake"`, c.mistake, c.kept)
		}
		s.wantStatus(s.do("ops", http.MethodPost, "apply?action=pause&group=mail&reason=+%09"), http.StatusBadRequest, "a blank reason")
		s.get("audit", "No changes yet")
	})
}

func TestFiltersIgnoreSurroundingSpaces(t *testing.T) {
	t.Parallel()
	inSite(t, func(s *site) {
		id := s.publish(order{Error: "declined"})
		s.get(s.find(s.get("messages?state=failed&topic=+order.placed+&group=billing%09", id), "confirm?action=retry"), `id="count">1<`)
		s.wantAbsent("messages?topic=+", "Erase all")
	})
}

func TestALinkKeepsTheSpacesOfAStoredKey(t *testing.T) {
	t.Parallel()
	inSite(t, func(s *site) {
		other, padded := s.publish(order{}, cap.WithKey("c-7")), s.publish(order{}, cap.WithKey("c-7 "))
		list := s.get(s.find(s.get("message?box=published&id="+padded), "messages?box=published&amp;key="), padded)
		s.wantNone(list, other)
		s.wantNone(s.get(s.find(list, "confirm?action=erase"), padded), other)
	})
}

func TestAMessageSaysThatItWasRejected(t *testing.T) {
	t.Parallel()
	inSite(t, func(s *site) {
		s.publish(order{Error: "declined"})
		page := s.find(s.get("messages?state=failed"), "message?")
		s.get(page, "It was rejected")
		s.get(page+"&lang=zh", "该消息已被拒绝")
		s.fixed.Store(true)
		s.open(http.MethodPost, s.find(s.get(page), "apply?action=retry"))
		s.wantAbsent(page, "It was rejected")
	})
}

func TestASagaThatIsNotInViewIsExplained(t *testing.T) {
	t.Parallel()
	inSite(t, func(s *site) {
		w := s.do("ops", http.MethodGet, "saga?run="+cap.NewID())
		s.wantStatus(w, http.StatusNotFound, "an unknown run")
		s.wantParts(w.Body.String(), "stored by the service that started it")
	})
}

func TestAChangeReturnsOnlyToAPageOfTheDashboard(t *testing.T) {
	t.Parallel()
	inSite(t, func(s *site) {
		for _, via := range []string{"//other.invalid/failures", "https://other.invalid", "../failures", "/failures", `\\other.invalid`, "javascript:x", "failures#x", "?x"} {
			w := s.do("ops", http.MethodPost, "apply?action=pause&group=mail&reason=test&via="+url.QueryEscape(via))
			if got := w.Header().Get("Location"); got != "./subscriptions" {
				t.Errorf("via %q leads to %q", via, got)
			}
		}
	})
}

func TestAConfirmationHidesAHiddenBody(t *testing.T) {
	t.Parallel()
	inSite(t, func(s *site) {
		id := s.publish(order{ID: 424242424242, Error: "declined"})
		s.get("confirm?action=retry&group=billing", id, "424242424242")
		s.configure(dashboard.Config{Bus: s.bus, HideBody: func(dashboard.User, *operator.Message) bool { return true }})
		s.wantNone(s.get("confirm?action=retry&group=billing", id), "424242424242")
	})
}

func TestBulkButtonsDependOnTheFilter(t *testing.T) {
	t.Parallel()
	inSite(t, func(s *site) {
		s.publish(order{}, cap.WithDelay(time.Hour))
		for range 50 {
			s.publish(order{})
		}
		time.Sleep(10 * time.Second)
		page := s.get("messages?box=published&topic=order.placed", "Give up all")
		s.wantNone(page, "badge delayed")
		s.get(s.find(page, "confirm?action=run-now"), `id="count">1<`, "badge delayed")
		s.wantAbsent("messages?box=published&state=succeeded", "Give up all", "Run all now")
	})
}

func TestAConfirmationShowsItsMessages(t *testing.T) {
	t.Parallel()
	inSite(t, func(s *site) {
		var ids []string
		for i := range int64(7) {
			ids = append(ids, s.publish(order{ID: 7770 + i, Error: "declined"}))
		}
		s.wantNone(s.get("confirm?action=retry&group=billing", ids[0], ids[4], "order.placed", "declined", ":7770", "and 2 more"), ids[5])
		row := s.failedIn("billing")[6].ID
		s.wantNone(s.get("confirm?action=delete&ticked=1&id="+row, ids[6], ":7776"), ">"+row)
	})
}

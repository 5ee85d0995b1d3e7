package dashboard_test

import (
	"net/http"
	"testing"
	"time"
)

func TestASubscriptionIsPausedAndResumed(t *testing.T) {
	t.Parallel()
	inSite(t, func(s *site) {
		confirmation := s.get(s.find(s.get("subscriptions"), "confirm?action=pause-subscription&amp;group=mail"), "without using attempts")
		pause := s.find(confirmation, "apply?") + "&reason=bounces"
		s.wantStatus(s.do("guest", http.MethodPost, pause), http.StatusForbidden, "a viewer's pause")
		page := s.open(http.MethodPost, pause, "paused on 1 of 1 instances", "bounces", "above the limit")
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

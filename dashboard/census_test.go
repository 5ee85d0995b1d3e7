package dashboard_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/capbus/gocap/dashboard"
	"github.com/capbus/gocap/internal/testkit/faultstore"
	"github.com/capbus/gocap/operator"
)

func TestViewersGetBoundsAtOnceAndThenShareOneCount(t *testing.T) {
	t.Parallel()
	inSite(t, func(s *site) {
		s.failOnColdStore(time.Millisecond) // a count takes a second
		s.get("", "Failed<strong >?<", "Counting all messages")
		time.Sleep(time.Second)
		s.publish(order{Error: "declined"})
		for range 19 {
			s.get("", "Permanently failed messages: 5.")
			time.Sleep(time.Second)
		}
		time.Sleep(time.Second)
		s.get("", "Permanently failed messages: 5.", "Counted 21 s ago")
		time.Sleep(time.Second)
		s.get("", "Permanently failed messages: 6.", "Counted 1 s ago")
		time.Sleep(10 * time.Minute)
		s.get("", "Failed<strong >?<", "Counting all messages")
	})
}

func TestAnUnavailableServiceLeavesTheAnswersOpen(t *testing.T) {
	t.Parallel()
	inSite(t, func(s *site) {
		down := faultstore.Wrap(s.store, faultstore.Hooks{Before: func(context.Context, faultstore.Call) error { return errors.New("timeout") }})
		s.configure(dashboard.Config{Services: []dashboard.Service{{Name: "shop", Bus: s.bus}, {Name: "shipping", Storage: down}}})
		s.get("", "Backlog<strong>?<", "Retrying<strong>?<", "Failed<strong >?<")
		s.wantAbsent("failures", "No failures here")
		s.wantAbsent("search?q=295", "No messages match")
	})
}

func TestAChangeByAnyOperatorRenewsTheCount(t *testing.T) {
	t.Parallel()
	inSite(t, func(s *site) {
		s.failOnColdStore(time.Millisecond)
		s.get("?exact=1", "Permanently failed messages: 5.")
		s.fixed.Store(true)
		_, err := s.op.RetryMatching(s.Context(), operator.Filter{Box: operator.Received}, operator.Bulk{Most: 3})
		must(s.T, err)
		s.get("?exact=1", "Permanently failed messages: 2.")
		time.Sleep(5 * time.Second)
		s.get("?exact=1", "Counted 6 s ago")
	})
}

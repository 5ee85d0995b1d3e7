package dashboard_test

import (
	"context"
	"fmt"
	"net/http"
	"strconv"
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/dashboard"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
)

func TestOverviewShowsTheNotesOfOtherInstances(t *testing.T) {
	t.Parallel()
	inSite(t, func(s *site) {
		own := s.bus.Options()
		other, err := cap.New(cap.Options{Storage: own.Storage, Transport: own.Transport, Logger: own.Logger, Registry: &subscribe.Registry{}, OptionalTopics: []string{"audit.>"}})
		must(s.T, err)
		must(s.T, other.Start(s.Context()))
		s.get("", "Needs attention", "Health notes (1)", "a topic pattern probably misses")
		must(s.T, other.Stop(s.Context()))
	})
}

type singleNode struct{ transport.Transport }

func (singleNode) Audit(context.Context) transport.Findings {
	return transport.Findings{Risks: []string{"one replica"}, Settings: []string{"one replica"}}
}

func TestSettingsAndOccasionalExpiriesAreShownQuietly(t *testing.T) {
	t.Parallel()
	inSite(t, func(s *site) {
		own := s.bus.Options()
		other, err := cap.New(cap.Options{Storage: own.Storage, Transport: singleNode{own.Transport}, Logger: own.Logger, Registry: &subscribe.Registry{}})
		must(s.T, err)
		must(s.T, other.Start(s.Context()))
		s.publish(order{}, cap.WithDueAt(time.Now().Add(-time.Hour)), cap.WithLifetime(time.Minute))
		time.Sleep(time.Minute)
		for _, cfg := range []dashboard.Config{{Bus: other}, {Storage: s.store}} {
			s.configure(cfg)
			s.get("", "No problems found", "Settings that limit the guarantees (1)", "one replica", "Expired in 24 hours<strong>2<", "Handled 0", "Age of next message")
		}
		must(s.T, other.Stop(s.Context()))
	})
}

func TestANoteOfSeveralInstancesIsShownOnceWithItsRemedy(t *testing.T) {
	t.Parallel()
	inSite(t, func(s *site) {
		// Instances of the last release report these texts, so they are spelled out.
		const (
			backlog = "a subscription has a backlog while this process uses little CPU: the handler of subscription s of group %s takes %dms, and has 2 workers"
			failing = "most attempts of a subscription fail: %d of 99 attempts of subscription s of group shard-1 have failed in 1m0s"
			pool    = "handlers wait for database connections: the pool allows %d inbox transactions at once"
		)
		subs := []operator.Subscription{{Group: "shard-1", Name: "s", Concurrency: 2}, {Group: "shard-12", Name: "s", Concurrency: 2}}
		for i := range 2 {
			s.addReport(strconv.Itoa(i), operator.Instance{
				Subscriptions: subs, States: []operator.SubscriptionState{{SubscriptionID: subs[1].ID(), AdvisedWorkers: 8}},
				Notes: []string{fmt.Sprintf(backlog, "shard-1", 50+i), fmt.Sprintf(backlog, "shard-12", 50+i), fmt.Sprintf(failing, 90+i), fmt.Sprintf(pool, 4+i)},
			})
		}
		page := s.get("", "Health notes (4)", "failures?group=shard-1&amp;state=retrying")
		s.get(s.find(page, "confirm?action=set-workers&amp;group=shard-12"), "Workers of each instance")
		s.wantNone(page, "set-workers&amp;group=shard-1&")
		s.wantNone(s.do("guest", http.MethodGet, "").Body.String(), "confirm?")
	})
}

func TestNotesAndProblemsThatDifferOnlyInANumberAreAllShown(t *testing.T) {
	t.Parallel()
	inSite(t, func(s *site) {
		texts := []string{"topic 2026.orders has one replica", "topic 2027.orders has one replica", "group 1 is stalled", "group 2 is stalled"}
		s.addReport("other", operator.Instance{Notes: texts[:2], Problems: texts[2:]})
		s.get("", texts...)
	})
}

package dashboard_test

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/dashboard"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/subscribe"
)

func TestASilentInstanceIsMarkedAndCountsNowhere(t *testing.T) {
	t.Parallel()
	for calls, silentAfter := range []time.Duration{45 * time.Second, 15 * time.Second} {
		inSite(t, func(s *site) {
			sub := operator.Subscription{Group: "g", Name: "s", Topic: "report.due", Concurrency: 2}
			call := operator.Running{MessageID: "hanging", Group: "g", Subscriber: "s", Since: time.Now().Add(-time.Minute)}
			s.addReport("crashed", operator.Instance{
				Host: "web-2", PID: 7, ReportedAt: time.Now(), Subscriptions: []operator.Subscription{sub}, Problems: []string{"a stall"}, Notes: []string{"a note"},
				Running: []operator.Running{call}[:calls], RunningCount: calls, States: []operator.SubscriptionState{{SubscriptionID: sub.ID(), Workers: 2, BreakerOpen: time.Now()}},
			})
			time.Sleep(silentAfter - time.Second)
			s.wantAbsent("instances", "silent")
			s.get("subscriptions", "breaker open")
			time.Sleep(time.Second)
			s.wantText(s.get("instances"), "web-2 silent")
			s.get("", "Needs attention", "web-2 (PID 7) has stopped reporting.")
			for _, page := range []string{"", "instances", "subscriptions", "map"} {
				s.wantAbsent(page, "hanging", "longest running call", "breaker open", "a stall", "a note")
			}
		})
	}
}

func TestAnInstanceWithASlowClockIsSilentOnlyWithoutItsLease(t *testing.T) {
	t.Parallel()
	inSite(t, func(s *site) {
		_, err := s.store.Join(s.Context(), storage.Instance{Box: storage.Inbox, Version: "v2", Lease: 15 * time.Second})
		must(t, err)
		s.addReport("slow clock", operator.Instance{
			Version: "v2", ReportedAt: time.Now().Add(-time.Minute), Running: []operator.Running{{Topic: "report.due"}}, RunningCount: 1,
		})
		s.wantNone(s.get("instances", "report.due"), "silent")
		s.get("", "No problems found")
		time.Sleep(16 * time.Second)
		s.wantNone(s.get("instances", "silent"), "report.due")
	})
}

func TestExpiriesDoNotMakeARateIncomplete(t *testing.T) {
	t.Parallel()
	inSite(t, func(s *site) {
		s.open(http.MethodPost, "apply?action=pause-subscription&group=mail&subscriber=order.placed&reason=test")
		s.publish(order{}, cap.WithLifetime(time.Minute))
		time.Sleep(10 * time.Minute)
		s.open(http.MethodPost, "apply?action=resume-subscription&group=mail&subscriber=order.placed")
		for range 3 {
			time.Sleep(time.Minute)
			s.wantAbsent("subscriptions", "incomplete")
		}
		s.wantRuns(1, 0)
	})
}

func TestNumbersOfCallsAndWorkersCanBeTrue(t *testing.T) {
	t.Parallel()
	inSite(t, func(s *site) {
		sub := operator.Subscription{Group: "g", Name: "s", Concurrency: 2}
		s.addReport("lowered", operator.Instance{
			Subscriptions: []operator.Subscription{sub}, ReportedAt: time.Now(), Running: make([]operator.Running, operator.MaxRunning), RunningCount: 46,
			States: []operator.SubscriptionState{{SubscriptionID: sub.ID(), Workers: 2, Busy: 46}},
		})
		s.get("subscriptions", "46 of 46 workers busy")
		s.get("instances", "not listed: 26")
		s.get("", "not listed: 41")
	})
}

func TestARateIsIncompleteAfterACrash(t *testing.T) {
	t.Parallel()
	inSite(t, func(s *site) {
		for range 30 {
			s.publish(order{})
		}
		time.Sleep(75 * time.Second)
		s.wantNone(s.get("subscriptions", `class="chart b">30<`), "incomplete")

		// A crashed instance has stored its live history of that minute, but not its rates.
		at := time.Now().Add(-30 * time.Second).Unix()
		live := storage.Entry{Kind: "history-10s", Name: fmt.Sprintf("%012d crashed", at), Value: fmt.Appendf(nil, `{"%d":{"handled":200}}`, at)}
		must(t, s.store.PutEntry(s.Context(), live, time.Hour))
		s.get("subscriptions", `class="chart b">30&#43;<`, "The rates are incomplete")

		for range 30 {
			s.publish(order{})
		}
		time.Sleep(time.Minute)
		s.wantAbsent("subscriptions", "incomplete")
	})
}

func TestAGroupShowsWhatWaitsInTheBroker(t *testing.T) {
	t.Parallel()
	inSite(t, func(s *site) {
		s.addReport("paused", operator.Instance{Queues: []operator.QueueDepth{{Group: "g", Backlog: new(500), MeasuredAt: time.Now().Add(-12 * time.Second)}}})
		s.wantText(s.get("subscriptions"), "In the broker 500 · measured 12 s ago")
	})
}

func TestWhatAnUnavailableServiceMayHaveIsUnknown(t *testing.T) {
	t.Parallel()
	inServices(t, dashboard.Config{}, func(s *site, locked *atomic.Bool) {
		own := s.bus.Options()
		scheduler, err := cap.New(cap.Options{
			Storage: own.Storage, Transport: own.Transport, Logger: own.Logger, Registry: &subscribe.Registry{},
			Schedules: []cap.Schedule{{Name: "pack", Every: 90 * time.Minute, Topic: "order.packed"}},
		})
		must(t, err)
		must(t, scheduler.Start(s.Context()))
		defer func() { must(t, scheduler.Stop(s.Context())) }()
		s.open(http.MethodPost, s.confirmedRun(s.get("schedules", "every 1 h 30 min", " UTC</time><small>in ")))
		s.get("schedules", "badge failed")

		locked.Store(true)
		s.wantNone(s.get("map", "subscribers unknown", `data-refresh-seconds="5"`), "no subscriber", "No service shown here subscribes")
		s.wantNone(s.get("schedules", "badge unknown"), "not in view")
		s.get("failures", "The other services have no permanent failures")
		for _, target := range []string{"messages", "sagas", "schedules", "tenants", "audit"} {
			if page := s.get(target); strings.Count(page, "shipping is unavailable") != 1 {
				t.Errorf("%s does not mark the service once:\n%s", target, page)
			}
		}
		w := s.do("ops", http.MethodGet, "audit?service=shipping")
		s.wantStatus(w, http.StatusServiceUnavailable, "the locked service's page")
		s.wantParts(w.Body.String(), `data-refresh-seconds="5"`)
		w = s.do("ops", http.MethodGet, "body?service=shipping&id="+cap.NewID())
		s.wantStatus(w, http.StatusServiceUnavailable, "a download")
		s.wantNone(w.Body.String(), `data-refresh-seconds="5"`, "tries again")
	})
}

func TestAFlowRefreshesUntilItsLastStepHasFinished(t *testing.T) {
	t.Parallel()
	var fixed atomic.Bool
	inSiteWith(t, []subscribe.Subscription{
		subscribe.To("order.placed", func(ctx context.Context, o order) error { return cap.Publish(ctx, nil, "order.packed", o) }, subscribe.Group("packing")),
		subscribe.To("order.packed", func(context.Context, order) error {
			if !fixed.Load() {
				return subscribe.RetryAfter(time.Minute, errors.New("no carrier"))
			}
			return nil
		}, subscribe.Group("labels")),
	}, func(s *site) {
		page := "message?box=published&id=" + s.publish(order{})
		time.Sleep(10 * time.Second)
		s.get(page, `data-refresh-seconds="5"`, "so this page refreshes")
		fixed.Store(true)
		time.Sleep(2 * time.Minute)
		s.wantAbsent(page, `data-refresh-seconds="5"`, "so this page refreshes", "may be missing")
	})
}

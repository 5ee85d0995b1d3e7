package dashboard_test

import (
	"context"
	"errors"
	"html"
	"log/slog"
	"net/http"
	"regexp"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/dashboard"
	"github.com/capbus/gocap/internal/testkit/faultstore"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/storage/memstore"
	"github.com/capbus/gocap/subscribe"
)

// startService starts another bus on the site's broker. The caller stops it.
func (s *site) startService(subs ...subscribe.Subscription) *cap.Bus {
	s.Helper()
	bus, err := cap.New(cap.Options{
		Storage: memstore.New(memstore.Config{}), Transport: s.bus.Options().Transport, Subscriptions: subs,
		Registry: &subscribe.Registry{}, Logger: slog.New(slog.DiscardHandler),
	})
	must(s.T, err)
	must(s.T, bus.Start(s.Context()))
	return bus
}

// inServices adds the services stock and shipping to the site, which is called shop. Shipping
// rejects every order until the site is fixed, and its database can be locked.
func inServices(t *testing.T, cfg dashboard.Config, test func(s *site, locked *atomic.Bool)) {
	t.Helper()
	inSite(t, func(s *site) {
		stock := s.startService(subscribe.To("order.placed", func(ctx context.Context, o order) error {
			return errors.Join(cap.Publish(ctx, nil, "order.packed", o), cap.Publish(ctx, nil, "stock.low", 1))
		}, subscribe.Group("packing")))
		shipping := s.startService(subscribe.To("order.packed", func(context.Context, order) error {
			if !s.fixed.Load() {
				return subscribe.Reject(errors.New("no carrier"))
			}
			return nil
		}, subscribe.Group("labels")))
		defer func() { must(s.T, errors.Join(stock.Stop(s.Context()), shipping.Stop(s.Context()))) }()
		var locked atomic.Bool
		lockable := faultstore.Wrap(shipping.Options().Storage, faultstore.Hooks{Before: func(ctx context.Context, _ faultstore.Call) error {
			if locked.Load() {
				<-ctx.Done()
			}
			return ctx.Err()
		}})
		cfg.Services = []dashboard.Service{{Name: "shop", Bus: s.bus}, {Name: "stock", Bus: stock}, {Name: "shipping", Storage: lockable}}
		s.configure(cfg)
		test(s, &locked)
	})
}

func (s *site) wantAbsent(target string, parts ...string) {
	s.Helper()
	page := s.get(target)
	for _, part := range parts {
		if strings.Contains(page, part) {
			s.Errorf("%s shows %q:\n%s", target, part, page)
		}
	}
}

func TestOverviewOfSeveralServicesSharesTheCountLimit(t *testing.T) {
	t.Parallel()
	inSite(t, func(s *site) {
		for range 1200 {
			must(s.T, s.bus.Publish(s.Context(), cap.NoTx, "later", 1, cap.WithDelay(time.Hour)))
		}
		slowCensus := faultstore.Wrap(s.store, faultstore.Hooks{CountBySubscription: newColdStore(s.store, 0).CountBySubscription})
		cfg := dashboard.Config{Services: []dashboard.Service{{Name: "shop", Storage: slowCensus}}}
		for i := range 9 {
			cfg.Services = append(cfg.Services, dashboard.Service{Name: "idle" + strconv.Itoa(i), Storage: memstore.New(memstore.Config{})})
		}
		s.configure(cfg)
		s.get(s.find(s.get("", "Counting stopped early"), "./?exact"), ">1,200<")
		s.get("?service=shop", ">1,200<")
	})
}

func TestInstancesOfAllServicesAreListed(t *testing.T) {
	t.Parallel()
	inSite(t, func(s *site) {
		s.configure(dashboard.Config{Services: []dashboard.Service{{Name: "idle", Storage: memstore.New(memstore.Config{})}, {Name: "shop", Bus: s.bus}}})
		s.get("instances", "idle</a></h2>", "No instance is running", "shop</a></h2>", "order.placed → billing")
		s.wantAbsent("instances?service=idle", "billing")
	})
}

func TestOneSearchLeadsToTheFlowThroughAllServices(t *testing.T) {
	t.Parallel()
	inServices(t, dashboard.Config{}, func(s *site, _ *atomic.Bool) {
		s.publish(order{ID: 12950})
		s.publish(order{ID: 295})
		time.Sleep(10 * time.Second)
		s.wantAbsent("search?q=295", "12950")
		s.get(s.find(s.get("search?q=295", "no carrier", "&#34;ID&#34;:295"), "message?"),
			"published by shop", "group in stock", "published by stock", "group in shipping", "no carrier", "stock.low")
		s.get("map", `subscribes to these topics: <span class="mono">stock.low</span></p>`, "2 failed", "labels")
		s.get("", "Needs attention", "Permanently failed messages: 2.", "failures?service=shipping", "Handled 6")

		s.fixed.Store(true)
		confirmation := s.get(s.find(s.get("failures", "no carrier"), "confirm?"), `id="count">2<`)
		s.open("POST", s.confirmation(confirmation)+"&most=2", `id="count">2<`, "finished")
		s.get("failures", "No permanent failures here")
		s.get("audit?service=shipping", "ops (dashboard)")
		s.get("audit?service=shop", "No changes yet", "messages?service=shop")
		s.wantStatus(s.do("ops", "POST", "apply?action=delete&state=succeeded&most=all"), http.StatusBadRequest, "a change without a service")
	})
}

func TestALockedServiceIsMarkedWithinTwoSeconds(t *testing.T) {
	t.Parallel()
	inServices(t, dashboard.Config{}, func(s *site, locked *atomic.Bool) {
		id := s.publish(order{ID: 295, Error: "declined"})
		locked.Store(true)
		for range 2 { // before and after the dashboard has measured its distance to the database
			for _, target := range []string{"", "failures", "map", "search?q=295", "message?service=shop&box=published&id=" + id} {
				start := time.Now()
				if s.get(target, "shipping is unavailable", "shop"); time.Since(start) > 2*time.Second {
					s.Errorf("%s took %v", target, time.Since(start))
				}
			}
			start := time.Now()
			s.wantStatus(s.do("ops", "GET", "messages?service=shipping"), http.StatusServiceUnavailable, "the locked service's list")
			if s.get("messages?service=shop", id); time.Since(start) > 2*time.Second {
				s.Errorf("the lists took %v", time.Since(start))
			}
			locked.Store(false)
			s.wantAbsent("", "unavailable")
			locked.Store(true)
		}
	})
}

func TestADeadAndALockedServiceAreWaitedForTogether(t *testing.T) {
	t.Parallel()
	inSite(t, func(s *site) {
		id := s.publish(order{ID: 295})
		var locked atomic.Bool
		silent := func(name string, when func() bool) dashboard.Service {
			return dashboard.Service{Name: name, Storage: faultstore.Wrap(memstore.New(memstore.Config{}), faultstore.Hooks{Before: func(ctx context.Context, _ faultstore.Call) error {
				if when() {
					<-ctx.Done()
				}
				return ctx.Err()
			}})}
		}
		for _, target := range []string{"", "failures", "map", "search?q=295", "message?service=shop&box=published&id=" + id} {
			s.configure(dashboard.Config{Services: []dashboard.Service{{Name: "shop", Bus: s.bus}, silent("dead", func() bool { return true }), silent("locked", locked.Load)}})
			locked.Store(false)
			s.get("?service=locked")
			locked.Store(true)
			start := time.Now()
			if s.get(target, "dead is unavailable", "locked is unavailable"); time.Since(start) > 2*time.Second {
				s.Errorf("%s took %v", target, time.Since(start))
			}
		}
	})
}

func TestRolesDifferPerService(t *testing.T) {
	t.Parallel()
	inServices(t, dashboard.Config{
		ServiceRole: func(_ dashboard.User, service string) dashboard.Role {
			return map[string]dashboard.Role{"shop": dashboard.Viewer, "stock": dashboard.Operator}[service]
		},
		HideBody: func(u dashboard.User, _ *operator.Message) bool { return u.Role == dashboard.Viewer },
	}, func(s *site, _ *atomic.Bool) {
		id := s.publish(order{ID: 9007199254740993, Error: "declined"})
		time.Sleep(10 * time.Second)
		for _, target := range []string{"", "failures", "map", "search?q=carrier", "search?q=" + id} {
			s.wantAbsent(target, "shipping", "labels", "no carrier", "confirm?action=retry")
		}
		s.wantAbsent("search?q=9007199254740993", "box=published&amp;id="+id, "billing")
		s.wantAbsent("messages?service=shop", "9007199254740993", "checkbox")
		s.get("messages?service=stock", "9007199254740993", "checkbox")
		for service, status := range map[string]int{"shop": http.StatusForbidden, "stock": http.StatusSeeOther, "shipping": http.StatusNotFound} {
			s.wantStatus(s.do("ops", "POST", "apply?action=retry&most=1&service="+service), status, service)
		}
	})
}

func TestNewRefusesBadServicesAndTraceURLs(t *testing.T) {
	t.Parallel()
	store := memstore.New(memstore.Config{})
	for want, cfg := range map[string]dashboard.Config{
		"leave Config.Bus":         {Storage: store, Services: []dashboard.Service{{Name: "a", Storage: store}}},
		"Services[0] needs a name": {Services: []dashboard.Service{{Storage: store}}},
		"Services[1] needs a name": {Services: []dashboard.Service{{Name: "a", Storage: store}, {Name: "a", Storage: store}}},
		"Services[0].Storage":      {Services: []dashboard.Service{{Name: "a"}}},
		"Config.AnswerTime":        {Storage: store, AnswerTime: -1},
		"contain {trace_id}":       {Storage: store, TraceURL: "https://jaeger.example/trace/"},
		"must start with http":     {Storage: store, TraceURL: "javascript:{trace_id}"},
	} {
		cfg.Authorizer = accounts()
		if _, err := dashboard.New(cfg); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

func TestEveryLinkAndFormKeepsItsService(t *testing.T) {
	t.Parallel()
	inServices(t, dashboard.Config{}, func(s *site, _ *atomic.Bool) {
		s.publish(order{ID: 295}, cap.WithKey("customer-7"))
		time.Sleep(10 * time.Second)
		links, forms := regexp.MustCompile(`(?:href|action)="([a-z]+\?[^"]*)"`), regexp.MustCompile(`(?s)<form [^>]*action="(?:messages|sagas|confirm)".*?</form>`)
		seen := map[string]bool{}
		for queue := []string{"?service=shipping"}; len(queue) > 0; queue = queue[1:] {
			page := s.get(queue[0])
			for _, form := range forms.FindAllString(page, -1) {
				if !strings.Contains(form, `name="service" value="shipping"`) {
					s.Errorf("%s has a form without its service:\n%s", queue[0], form)
				}
			}
			for _, m := range links.FindAllStringSubmatch(page, -1) {
				switch target := html.UnescapeString(m[1]); {
				case !strings.Contains(target, "service=") && !strings.HasPrefix(target, "search?"):
					s.Errorf("%s links to %s", queue[0], target)
				case !seen[target] && strings.Contains(target, "service=shipping") && !strings.HasPrefix(target, "apply?"):
					seen[target], queue = true, append(queue, target)
				}
			}
		}
		if len(seen) < 20 {
			s.Errorf("found only %d links", len(seen))
		}
	})
}

package dashboard_test

import (
	"context"
	"errors"
	"html"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"net/url"
	"regexp"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/dashboard"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/storage/memstore"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport/memqueue"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func accounts() dashboard.Authorizer {
	return dashboard.BasicAuth(
		dashboard.Account{Name: "ops", Password: "a long secret", Role: dashboard.Operator},
		dashboard.Account{Name: "guest", Password: "a long secret", Role: dashboard.Viewer},
	)
}

type order struct {
	ID    int64
	Error string // the group billing rejects the order with this text until it is fixed
}

// site is a running bus with its dashboard.
type site struct {
	*testing.T

	store          *memstore.Store
	bus            *cap.Bus
	op             *operator.Operator
	dashboard      *dashboard.Dashboard
	fixed          atomic.Bool
	billed, mailed atomic.Int64
}

// inSite runs a test in virtual time.
func inSite(t *testing.T, test func(s *site)) {
	t.Helper()
	inSiteWith(t, nil, test)
}

// inSiteWith is inSite with further subscriptions.
func inSiteWith(t *testing.T, more []subscribe.Subscription, test func(s *site)) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		s := &site{T: t, store: memstore.New(memstore.Config{})}
		bill := func(_ context.Context, o order) error {
			if o.Error != "" && !s.fixed.Load() {
				return subscribe.Reject(errors.New(o.Error))
			}
			s.billed.Add(1)
			return nil
		}
		mail := func(context.Context, order) error { s.mailed.Add(1); return nil }
		var err error
		s.bus, err = cap.New(cap.Options{
			Storage: s.store, Transport: memqueue.New(memqueue.Config{}), Registry: &subscribe.Registry{}, Logger: slog.New(slog.DiscardHandler),
			Subscriptions: append([]subscribe.Subscription{
				subscribe.To("order.placed", bill, subscribe.Group("billing")), subscribe.To("order.placed", mail, subscribe.Group("mail")),
			}, more...),
		})
		must(t, err)
		must(t, s.bus.Start(t.Context()))
		defer func() { must(t, s.bus.Stop(t.Context())) }()
		s.op, err = s.bus.Operator()
		must(t, err)
		s.configure(dashboard.Config{Bus: s.bus})
		test(s)
	})
}

func (s *site) configure(cfg dashboard.Config) {
	s.Helper()
	if cfg.Authorizer == nil {
		cfg.Authorizer = accounts()
	}
	cfg.Logger = slog.New(slog.DiscardHandler)
	d, err := dashboard.New(cfg)
	must(s.T, err)
	s.dashboard = d
	s.Cleanup(d.Close)
}

func (s *site) publish(o order, opts ...cap.PublishOption) (id string) {
	s.Helper()
	id = cap.NewID()
	must(s.T, s.bus.Publish(s.Context(), cap.NoTx, "order.placed", o, append(opts, cap.WithID(id))...))
	time.Sleep(50 * time.Millisecond)
	return id
}

// do sends a request with pairs of header name and value, and lets the bus react.
func (s *site) do(user, method, target string, headers ...string) *httptest.ResponseRecorder {
	r := httptest.NewRequestWithContext(s.Context(), method, "/admin/bus/"+strings.TrimPrefix(target, "./"), nil)
	if user != "" {
		r.SetBasicAuth(user, "a long secret")
	}
	for i := 1; i < len(headers); i += 2 {
		r.Header.Set(headers[i-1], headers[i])
	}
	w := httptest.NewRecorder()
	s.dashboard.ServeHTTP(w, r)
	if method == http.MethodPost {
		time.Sleep(10 * time.Second)
	}
	return w
}

// open follows redirects as the operator, and expects a page with the given parts.
func (s *site) open(method, target string, parts ...string) string {
	s.Helper()
	w := s.do("ops", method, target)
	for w.Code == http.StatusSeeOther {
		w = s.do("ops", http.MethodGet, w.Header().Get("Location"))
	}
	if w.Code != http.StatusOK {
		s.Fatalf("%s %s: status %d\n%s", method, target, w.Code, w.Body)
	}
	for _, part := range parts {
		if !strings.Contains(w.Body.String(), part) {
			s.Errorf("%s lacks %q:\n%s", target, part, w.Body)
		}
	}
	return w.Body.String()
}

func (s *site) get(target string, parts ...string) string {
	s.Helper()
	return s.open(http.MethodGet, target, parts...)
}

// find returns the first attribute value of a page that starts with prefix.
func (s *site) find(page, prefix string) string {
	s.Helper()
	m := regexp.MustCompile(`="(` + regexp.QuoteMeta(prefix) + `[^"]*)"`).FindStringSubmatch(page)
	if m == nil {
		s.Fatalf("no link to %s in\n%s", prefix, page)
	}
	return html.UnescapeString(m[1])
}

// fields returns the hidden fields of the first form in a part of a page.
func fields(page string) url.Values {
	form, _, _ := strings.Cut(page, "</form>")
	values := url.Values{}
	for _, m := range regexp.MustCompile(`type="hidden" name="(\w+)" value="([^"]*)"`).FindAllStringSubmatch(form, -1) {
		values.Add(m[1], html.UnescapeString(m[2]))
	}
	return values
}

// confirmation returns the target of a confirmation with what it has counted, but without the number.
func (s *site) confirmation(page string) string {
	s.Helper()
	_, form, _ := strings.Cut(page, `id="scan"`)
	return s.find(form, "apply?") + "&through=" + url.QueryEscape(fields(form).Get("through"))
}

// countOn sends the form that continues a count. It returns false if the count has finished.
func (s *site) countOn(page string) (next string, unfinished bool) {
	s.Helper()
	_, form, unfinished := strings.Cut(page, "data-continue")
	if !unfinished {
		return page, false
	}
	w := s.post(s.find(form, "confirm?"), fields(form))
	s.wantStatus(w, http.StatusOK, w.Body.String())
	return w.Body.String(), true
}

// post sends a form as the operator.
func (s *site) post(target string, form url.Values) *httptest.ResponseRecorder {
	r := httptest.NewRequestWithContext(s.Context(), http.MethodPost, "/admin/bus/"+target, strings.NewReader(form.Encode()))
	r.Header.Set("Content-Type", "application/x-www-form-urlencoded")
	r.SetBasicAuth("ops", "a long secret")
	w := httptest.NewRecorder()
	s.dashboard.ServeHTTP(w, r)
	return w
}

// finishCount continues a count to its end.
func (s *site) finishCount(page string) string {
	s.Helper()
	for unfinished := true; unfinished; {
		page, unfinished = s.countOn(page)
	}
	return page
}

func (s *site) wantStatus(w *httptest.ResponseRecorder, status int, what string) {
	s.Helper()
	if w.Code != status {
		s.Errorf("%.200s: status %d, want %d", what, w.Code, status)
	}
}

func (s *site) wantRuns(billed, mailed int64) {
	s.Helper()
	if s.billed.Load() != billed || s.mailed.Load() != mailed {
		s.Errorf("billed %d and mailed %d, want %d and %d", s.billed.Load(), s.mailed.Load(), billed, mailed)
	}
}

func pages(id string) []string {
	return []string{
		"", "failures", "messages", "messages?box=published", "message?box=published&id=" + id, "search?q=declined", "parked",
		"map", "subscriptions", "tenants", "instances", "audit", "sagas", "schedules", "body?box=published&id=" + id, "app.css", "app.js", "icon.svg",
	}
}

package dashboard_test

import (
	"context"
	"net/http"
	"net/http/httptest"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/dashboard"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/storage/memstore"
)

func TestNewRefusesAnOpenDashboard(t *testing.T) {
	t.Parallel()
	for name, a := range map[string]dashboard.Authorizer{
		"none":           nil,
		"nil function":   dashboard.AuthorizerFunc(nil),
		"no account":     dashboard.BasicAuth(),
		"empty password": dashboard.BasicAuth(dashboard.Account{Name: "ops", Role: dashboard.Operator}),
		"no role":        dashboard.BasicAuth(dashboard.Account{Name: "ops", Password: "a long secret"}),
	} {
		if _, err := dashboard.New(dashboard.Config{Storage: memstore.New(memstore.Config{}), Authorizer: a}); err == nil || !strings.Contains(err.Error(), "BasicAuth") {
			t.Errorf("%s: %v", name, err)
		}
	}
}

func TestEveryRouteIsProtected(t *testing.T) {
	t.Parallel()
	inSite(t, func(s *site) {
		id := s.publish(order{Error: "declined"})
		s.fixed.Store(true)
		const retry = "apply?action=retry&most=all"
		for _, target := range append(pages(id), retry, "confirm", "change", "/apply", "apply/", "%61pply", "x/../audit", "unknown") {
			for _, method := range []string{"GET", "HEAD", "OPTIONS", "POST"} {
				s.wantStatus(s.do("", method, target), http.StatusUnauthorized, method+" "+target)
			}
			s.wantStatus(s.do("", "GET", target, "Authorization", "Basic b3BzOg=="), http.StatusUnauthorized, "empty password for "+target)
		}
		for _, target := range pages(id) {
			w := s.do("guest", "GET", target)
			s.wantStatus(w, http.StatusOK, "viewer at "+target)
			if body := w.Body.String(); strings.Contains(body, `"apply?`) || strings.Contains(body, `"confirm?`) {
				s.Errorf("%s offers changes to a viewer", target)
			}
			if csp := w.Header().Get("Content-Security-Policy"); !strings.HasPrefix(csp, "default-src 'none'") || strings.Contains(csp, "unsafe") {
				s.Errorf("%s: policy %q", target, csp)
			}
		}
		for _, target := range []string{retry, "%61pply?action=pause&group=mail"} {
			s.wantStatus(s.do("guest", "POST", target), http.StatusForbidden, "viewer")
			s.wantStatus(s.do("ops", "GET", target), http.StatusMethodNotAllowed, "GET")
			s.wantStatus(s.do("ops", "POST", target, "Sec-Fetch-Site", "cross-site"), http.StatusForbidden, "another site")
			s.wantStatus(s.do("ops", "POST", target, "Origin", "http://other.example"), http.StatusForbidden, "another origin")
		}
		s.get("audit", "No changes yet")
		s.wantRuns(0, 1)

		s.configure(dashboard.Config{Bus: s.bus, TrustedOrigins: []string{"http://proxy.example"}})
		s.do("ops", "POST", retry, "Origin", "http://proxy.example")
		s.wantRuns(1, 1)

		s.configure(dashboard.Config{Bus: s.bus, Authorizer: dashboard.AuthorizerFunc(func(*http.Request) dashboard.User { return dashboard.User{Name: "expired"} })})
		s.wantStatus(s.do("ops", "GET", ""), http.StatusForbidden, "a user without a role")
	})
}

func TestHiddenBodiesAreNeverSent(t *testing.T) {
	t.Parallel()
	inSite(t, func(s *site) {
		s.configure(dashboard.Config{Bus: s.bus, HideBody: func(u dashboard.User, _ *operator.Message) bool { return u.Role == dashboard.Viewer }})
		id := s.publish(order{ID: 9007199254740993})
		for _, target := range pages(id) {
			if strings.Contains(s.do("guest", "GET", target).Body.String(), "9007199254740993") {
				s.Errorf("%s shows the body", target)
			}
		}
		s.get("search?q="+id, "9007199254740993")
		if got := s.get("body?box=published&id=" + id); got != `{"ID":9007199254740993,"Error":""}` {
			s.Errorf("downloaded %s", got)
		}
	})
}

func TestContentStaysText(t *testing.T) {
	t.Parallel()
	inSite(t, func(s *site) {
		const markup = `"><marquee>declined`
		id := s.publish(order{Error: markup}, cap.WithKey(markup))
		s.open("POST", "apply?action=pause&group=mail&reason="+markup, "&lt;marquee&gt;")
		for _, target := range append(pages(id), "search?q="+id, "search?q="+markup, "messages?key="+markup, "confirm?action=retry&error="+markup) {
			if !strings.HasPrefix(target, "body") && strings.Contains(s.get(target), "<marquee") {
				s.Errorf("%s contains markup from a message", target)
			}
		}
	})
}

func TestContentCannotChangeTheDirectionOfAPage(t *testing.T) {
	t.Parallel()
	inSite(t, func(s *site) {
		const reversing = "paid\u202edenilced"
		id := s.publish(order{Error: reversing}, cap.WithKey(reversing))
		tags := regexp.MustCompile(`<[^>]*>`)
		for _, target := range append(pages(id), "search?q="+reversing) {
			if !strings.HasPrefix(target, "body") && strings.Contains(tags.ReplaceAllString(s.get(target), ""), reversing) {
				s.Errorf("%s contains a direction control from a message", target)
			}
		}
		s.get("messages?key="+reversing, `paid\u202edenilced`, `value="`+reversing)
	})
}

func TestStackedMarksCannotCoverAPage(t *testing.T) {
	t.Parallel()
	inSite(t, func(s *site) {
		const ordinary = "Vie\u0323\u0302t" // two marks on one letter
		id := s.publish(order{Error: ordinary + strings.Repeat("\u030d\u200d", 50)})
		s.get("message?id="+id, ordinary+strings.Repeat("\u030d\u200d", 6)+strings.Repeat(`\u030d`+"\u200d", 44))
	})
}

func TestUnknownPageIsNotFound(t *testing.T) {
	t.Parallel()
	inSite(t, func(s *site) {
		for _, h := range []http.Handler{s.dashboard, http.StripPrefix("/admin/bus", s.dashboard)} {
			mux := http.NewServeMux()
			mux.Handle("/admin/bus/", h)
			w, r := httptest.NewRecorder(), httptest.NewRequestWithContext(s.Context(), "GET", "/admin/bus/nosuch?a=/", nil)
			r.SetBasicAuth("guest", "a long secret")
			mux.ServeHTTP(w, r)
			s.wantStatus(w, http.StatusNotFound, "an unknown page")
		}
		mux := http.NewServeMux()
		mux.Handle("/{path...}", s.dashboard)
		w, r := httptest.NewRecorder(), httptest.NewRequestWithContext(s.Context(), "GET", "/nosuch", nil)
		r.SetBasicAuth("guest", "a long secret")
		mux.ServeHTTP(w, r)
		s.wantStatus(w, http.StatusNotFound, "an unknown page at the root")
	})
}

func TestMountPointWithoutASlashRedirects(t *testing.T) {
	t.Parallel()
	inSite(t, func(s *site) {
		for _, h := range []http.Handler{s.dashboard, http.StripPrefix("/admin/bus", s.dashboard)} {
			w, r := httptest.NewRecorder(), httptest.NewRequestWithContext(s.Context(), "GET", "/admin/bus", nil)
			r.SetBasicAuth("guest", "a long secret")
			if h.ServeHTTP(w, r); w.Header().Get("Location") != "./bus/" {
				s.Errorf("status %d, location %q", w.Code, w.Header().Get("Location"))
			}
		}
	})
}

func TestUnknownDirectoryIsNotFound(t *testing.T) {
	t.Parallel()
	inSite(t, func(s *site) {
		mux := http.NewServeMux()
		mux.Handle("/bus/", s.dashboard)
		mux.HandleFunc("/router/", s.dashboard.ServeHTTP)
		ctx := context.WithValue(s.Context(), http.ServerContextKey, &http.Server{Handler: mux, ReadHeaderTimeout: time.Second})
		for target, status := range map[string]int{
			"/bus/": http.StatusOK, "/bus/audit": http.StatusOK, "/bus/nosuch/": http.StatusNotFound, "/bus/nosuch/audit": http.StatusNotFound,
			"/router/bus/": http.StatusOK,
		} {
			w, r := httptest.NewRecorder(), httptest.NewRequestWithContext(ctx, "GET", target, nil)
			r.SetBasicAuth("guest", "a long secret")
			mux.ServeHTTP(w, r)
			s.wantStatus(w, status, target)
		}
	})
}

func TestAPanicInHideBodyHidesTheBody(t *testing.T) {
	t.Parallel()
	inSite(t, func(s *site) {
		s.configure(dashboard.Config{Bus: s.bus, HideBody: func(dashboard.User, *operator.Message) bool { panic("no rule") }})
		id := s.publish(order{ID: 9007199254740993})
		for _, target := range []string{"messages", "search?q=" + id} {
			s.wantAbsent(target, "9007199254740993")
		}
		s.wantAbsent("search?q=9007199254740993", id)
	})
}

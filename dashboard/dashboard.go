// Package dashboard is a web interface for finding and repairing messages. It is a thin
// layer over package operator, with embedded assets.
//
//	auth := dashboard.BasicAuth(dashboard.Account{Name: "ops", Password: password, Role: dashboard.Operator})
//	d, err := dashboard.New(dashboard.Config{Bus: bus, Authorizer: auth})
//	mux.Handle("/dashboard/", d)
//
// All its links are relative, so it works under any path prefix and behind a proxy
// that rewrites paths.
package dashboard

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"net/url"
	"path"
	"strings"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/storage"
)

// Config configures a Dashboard. Authorizer and one of Bus, Storage and Services are required.
type Config struct {
	// Bus provides the storage, its own health and the messages parked in the broker.
	Bus *cap.Bus
	// Storage is for a dashboard that runs outside the service.
	Storage storage.Storage
	// Services are several databases, of any storage, to show together.
	Services []Service
	// AnswerTime is how long a database may take for a simple lookup, including a new connection,
	// before pages mark it as unavailable. Raise it if a round trip takes more than about 150 ms.
	// Defaults to 1.5 s.
	AnswerTime time.Duration
	// Authorizer is asked for every request.
	Authorizer Authorizer
	// ServiceRole returns the role in one service of a user whom Authorizer has admitted. Denied
	// hides the service. Defaults to the user's role.
	ServiceRole func(u User, service string) Role
	// HideBody reports whether a user must not see, search or download a message's body. Headers
	// and error texts stay visible. A saga's data is passed as a message with the topic
	// "saga.NAME". It is called concurrently. Defaults to hiding nothing.
	HideBody func(User, *operator.Message) bool
	// AllowEdit lets users with the role Operator replace the body of a failed message. They can then
	// make a handler do whatever a message can ask for, such as a payment. Defaults to false.
	AllowEdit bool
	// Title names the service or environment on every page.
	Title string
	// TraceURL links trace ids to a tracing UI, as in "https://jaeger.example/trace/{trace_id}".
	TraceURL string
	// TrustedOrigins may send changes, such as "http://ops.internal". It is needed only
	// behind a plain HTTP proxy that replaces the Host header.
	TrustedOrigins []string
	// Logger receives server errors. Defaults to slog.Default().
	Logger *slog.Logger
}

// Dashboard is an http.Handler. Mount it at a path that ends in a slash.
type Dashboard struct {
	cfg       Config
	services  []*service
	origins   *http.CrossOriginProtection
	languages map[string]*language
	pages     map[string]pageFunc
	jobs      jobs
	searches  searches
}

// New returns a Dashboard. It does not connect.
func New(cfg Config) (*Dashboard, error) {
	cfg.Logger = cmp.Or(cfg.Logger, slog.Default())
	d := &Dashboard{cfg: cfg, origins: http.NewCrossOriginProtection()}
	var servicesErr, languageErr error
	d.services, servicesErr = newServices(cfg)
	d.languages, languageErr = loadLanguages()
	errs := []error{validateAuthorizer(cfg.Authorizer), validateTraceURL(cfg.TraceURL), servicesErr, languageErr}
	if cfg.AnswerTime < 0 {
		errs = append(errs, fmt.Errorf("Config.AnswerTime is %s; it must not be negative", cfg.AnswerTime))
	}
	for _, origin := range cfg.TrustedOrigins {
		errs = append(errs, d.origins.AddTrustedOrigin(origin))
	}
	if err := errors.Join(errs...); err != nil {
		return nil, fmt.Errorf("dashboard: %w", err)
	}
	d.pages = map[string]pageFunc{
		"": d.overview, "failures": trimming(d.failures), "search": d.search, "map": d.topicMap, "instances": d.instances, "subscriptions": d.subscriptions,
		"confirm": changing(d.inService(d.confirm)), "apply": changing(d.apply), "edit": changing(d.inService(d.edit)),
		"tenants": trimming(d.tenants), "sagas": trimming(d.sagas), "schedules": d.schedules, "audit": d.audit,
		"messages": trimming(d.inService(d.messages)), "message": d.inService(d.message), "body": d.inService(d.download),
		"overtaken": d.inService(d.overtaken), "parked": d.inService(d.parked), "change": d.inService(d.change), "saga": d.inService(d.saga),
		"app.css": serveAsset, "app.js": serveAsset, "icon.svg": serveAsset,
	}
	return d, nil
}

// Close stops the counting and the bulk changes that are still running, and waits until the audit log has
// the results of those changes. Call it before closing the storage.
func (d *Dashboard) Close() { d.jobs.close() }

const (
	requestTimeout = time.Minute
	maxFormBytes   = 1 << 20
	maxCountBytes  = 64 << 20 // for the parameter "through", which needs a few bytes for each counted message
	contentPolicy  = "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self'; connect-src 'self'; " +
		"form-action 'self'; base-uri 'none'; frame-ancestors 'none'"
)

// request is an authorized request.
type request struct {
	*http.Request

	w    http.ResponseWriter
	page string // the last segment of the path
	user User
	lang *language
	// follow is set if app.js continues a scan: to "start" if the earlier requests began at the newest message.
	follow string
	// via is the link to the page on which a change began, or empty.
	via string
	// mistake is shown in the page's form.
	mistake *statusError

	services    []*service // those that the user may see
	roles       map[string]Role
	service     *service                // nil if the request is about all of several
	unavailable []operator.ServiceError // marked on the page
}

// link returns the URL of a page of the same service.
func (r *request) link(page string, pairs ...string) string {
	return query{"service": {r.serviceName()}}.Link(page, pairs...)
}

// ServeHTTP implements http.Handler.
func (d *Dashboard) ServeHTTP(w http.ResponseWriter, hr *http.Request) {
	w.Header().Set("Content-Security-Policy", contentPolicy)
	w.Header().Set("X-Content-Type-Options", "nosniff")
	w.Header().Set("Referrer-Policy", "same-origin")
	w.Header().Set("Cache-Control", "no-store")
	own := withOwnQuery(hr)
	user, ok := d.authorize(w, own)
	if !ok {
		return
	}
	r := &request{Request: own, w: w, page: lastSegment(own), user: user, lang: d.chooseLanguage(w, own)}
	ctx, cancel := context.WithTimeout(hr.Context(), requestTimeout)
	defer cancel()
	if err := d.route(ctx, r); err != nil {
		d.renderError(ctx, r, err)
	}
}

func lastSegment(r *http.Request) string {
	p := r.URL.Path
	if p == "" { // http.StripPrefix has removed all of it
		p, _, _ = strings.Cut(r.RequestURI, "?")
	}
	_, last := path.Split(p)
	return last
}

// isBelowMountPoint reports whether a ServeMux has matched exactly the directory of the request.
// The pattern "/" shows nothing, because it often leads to another router, but "/{path...}" does.
func isBelowMountPoint(r *http.Request) bool {
	p, _, _ := strings.Cut(r.RequestURI, "?")
	dir, _ := path.Split(p)
	return len(dir) > 1 && strings.HasSuffix(r.Pattern, dir) || r.Pattern == dir+"{path...}"
}

// isInSubdirectory reports whether the server's ServeMux has the dashboard itself at a directory
// above that of the request. Any other handler in between may be a router that mounts it deeper.
func (d *Dashboard) isInSubdirectory(r *http.Request) bool {
	server, _ := r.Context().Value(http.ServerContextKey).(*http.Server)
	if server == nil {
		return false
	}
	mux, ok := server.Handler.(*http.ServeMux)
	if server.Handler == nil {
		mux = http.DefaultServeMux
		ok = true
	}
	if !ok {
		return false
	}
	h, pattern := mux.Handler(r)
	depth := strings.Count(pattern, "/") // at the root, a proxy may add any prefix
	return h == http.Handler(d) && depth > 1 && strings.Count(r.URL.EscapedPath(), "/") > depth
}

func (d *Dashboard) route(ctx context.Context, r *request) error {
	allowed, ok := "GET, HEAD", r.Method == http.MethodGet || r.Method == http.MethodHead
	switch r.page {
	case "apply":
		allowed = http.MethodPost
		ok = r.Method == http.MethodPost
	case "edit", "confirm":
		allowed += ", POST"
		ok = ok || r.Method == http.MethodPost
	}
	serve := d.pages[r.page]
	switch {
	case !ok:
		r.w.Header().Set("Allow", allowed)
		return &statusError{http.StatusMethodNotAllowed, "allowed methods: " + allowed}
	case d.origins.Check(r.Request) != nil:
		return &statusError{http.StatusForbidden, "cross-origin changes are refused; behind a proxy, forward the Host header or set Config.TrustedOrigins"}
	case serve == nil && strings.Contains(r.page, "."):
		return &statusError{http.StatusNotFound, "no such file"}
	case serve == nil && isBelowMountPoint(r.Request), d.isInSubdirectory(r.Request):
		return &statusError{http.StatusNotFound, "no such page"}
	case serve == nil: // the mount point, without the slash that relative links need
		return r.redirect(url.PathEscape(r.page) + "/")
	}
	limit := int64(maxFormBytes)
	if r.page == "confirm" || r.page == "apply" {
		limit = maxCountBytes
	}
	r.Body = http.MaxBytesReader(r.w, r.Body, limit)
	if err := r.ParseForm(); err != nil {
		return badRequest("%v", err)
	}
	r.follow = r.Form.Get("follow")
	r.Form.Del("follow")
	r.via = d.ownLink(r.Form.Get("via"))
	r.Form.Del("via")
	r.Form.Del("verbatim") // see trimming
	if err := d.selectService(r); err != nil {
		return err
	}
	return serve(ctx, r)
}

// ownLink returns a link if it leads to a page of the dashboard, and otherwise "".
func (d *Dashboard) ownLink(target string) string {
	page, parameters, _ := strings.Cut(target, "?")
	values, err := url.ParseQuery(parameters)
	if err != nil || page == "" || d.pages[page] == nil {
		return ""
	}
	return query(values).Link(page)
}

// redirect avoids http.Redirect, which would resolve the target against a path that a
// proxy may have rewritten.
func (r *request) redirect(target string) error {
	r.w.Header().Set("Location", "./"+target)
	r.w.WriteHeader(http.StatusSeeOther)
	return nil
}

package dashboard

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync/atomic"
	"time"
	"unicode/utf8"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/storage"
)

// Service is one of several databases that a dashboard shows. It needs a name of its own, and one
// of Bus and Storage, which are as in Config.
type Service struct {
	Name    string
	Bus     *cap.Bus
	Storage storage.Storage
}

type service struct {
	Service

	op     *operator.Operator
	census sharedCensus

	// These belong to databaseIsNear.
	near         atomic.Bool
	measuredAt   atomic.Pointer[time.Time]
	measurements atomic.Int32
}

func newServices(cfg Config) (services []*service, err error) {
	if len(cfg.Services) == 0 {
		s, err := newService(Service{Bus: cfg.Bus, Storage: cfg.Storage}, "Config", cfg.AnswerTime)
		return []*service{s}, err
	}
	if cfg.Bus != nil || cfg.Storage != nil {
		return nil, errors.New("with Config.Services, leave Config.Bus and Config.Storage unset")
	}
	for i, given := range cfg.Services {
		field := fmt.Sprintf("Config.Services[%d]", i)
		if given.Name == "" || !utf8.ValidString(given.Name) || named(services, given.Name) != nil {
			return nil, fmt.Errorf("%s needs a name of its own, not %q", field, given.Name)
		}
		s, err := newService(given, field, cfg.AnswerTime)
		if err != nil {
			return nil, err
		}
		services = append(services, s)
	}
	return services, nil
}

func newService(given Service, field string, answerTime time.Duration) (s *service, err error) {
	s = &service{Service: given}
	switch {
	case (s.Bus == nil) == (s.Storage == nil):
		err = fmt.Errorf("set exactly one of %[1]s.Bus and %[1]s.Storage", field)
	case s.Bus != nil:
		s.op, err = s.Bus.Operator()
	default:
		s.op, err = operator.New(s.Storage, operator.Config{})
	}
	if err != nil {
		return nil, err
	}
	s.op = s.op.Named(s.Name).WithAnswerTime(answerTime)
	return s, nil
}

func named(services []*service, name string) *service {
	if i := slices.IndexFunc(services, func(s *service) bool { return s.Name == name }); i >= 0 {
		return services[i]
	}
	return nil
}

// selectService sets the user's roles, and the service that the request is about. To a user without
// access, a service does not exist.
func (d *Dashboard) selectService(r *request) error {
	r.roles = map[string]Role{}
	for _, s := range d.services {
		role := r.user.Role
		if d.cfg.ServiceRole != nil {
			role = d.cfg.ServiceRole(r.user, s.Name)
		}
		if role == Viewer || role == Operator {
			r.roles[s.Name] = role
			r.services = append(r.services, s)
		}
	}
	switch name := r.Form.Get("service"); {
	case len(r.services) == 0:
		return &statusError{http.StatusForbidden, "you have access to no service"}
	case name != "":
		if r.service = named(r.services, name); r.service == nil {
			return &statusError{http.StatusNotFound, fmt.Sprintf("no service has the name %.255q", name)}
		}
	case len(d.services) == 1:
		r.service = r.services[0]
	}
	return nil
}

// serviceName is empty for all services, and for the one of Config.Bus or Config.Storage.
func (r *request) serviceName() string {
	if r.service == nil {
		return ""
	}
	return r.service.Name
}

// selected returns the service that the request is about, or else all.
func (r *request) selected() []*service {
	if r.service != nil {
		return []*service{r.service}
	}
	return r.services
}

func (r *request) isUnavailable(s *service) bool {
	return slices.ContainsFunc(r.unavailable, func(e operator.ServiceError) bool { return e.Service == s.Name })
}

type pageFunc func(context.Context, *request) error

// inService wraps a page that reads one service, so that it fails soon if the database is locked.
func (d *Dashboard) inService(serve pageFunc) pageFunc {
	return func(ctx context.Context, r *request) error {
		switch {
		case r.service != nil:
			return r.service.op.Watch(ctx, func(ctx context.Context) error { return serve(ctx, r) })
		case r.page == "message":
			return r.redirect(link("search", "q", r.Form.Get("id")))
		case r.page == "saga":
			return r.openSaga(ctx)
		case len(r.services) == 1:
			return r.redirect(query(r.Form).Link(r.page, "service", r.services[0].Name))
		}
		return d.chooseService(ctx, r)
	}
}

// changing wraps a page that makes or prepares a change. It never guesses the service.
func changing(serve pageFunc) pageFunc {
	return func(ctx context.Context, r *request) error {
		switch {
		case r.service == nil:
			return badRequest("a change needs the parameter service")
		case r.roles[r.service.Name] != Operator:
			return &statusError{http.StatusForbidden, "changes need the operator role"}
		}
		return serve(ctx, r)
	}
}

func each[T any](ctx context.Context, services []*service, read func(context.Context, *service) (T, error)) ([]T, []operator.ServiceError) {
	ops := make(operator.Services, len(services))
	for i, s := range services {
		ops[i] = s.op
	}
	return operator.Each(ctx, ops, func(ctx context.Context, op *operator.Operator) (T, error) {
		return read(ctx, named(services, op.Service()))
	})
}

// readSelected reads the selected service, or else all. Only in the first case is a failure an error.
func readSelected[T any](ctx context.Context, r *request, read func(context.Context, *service) (T, error)) ([]T, error) {
	values, failed := each(ctx, r.selected(), read)
	if r.service != nil && len(failed) > 0 {
		return nil, failed[0].Err
	}
	return values, r.report(failed)
}

// mergePages returns one page of several services' rows, whose ids sort by time. It also returns the id after
// which the next page begins, if there is one. Services that share tables have the same rows, which appear once.
func mergePages[T any](pages [][]T, id func(T) string) (rows []T, next string) {
	rows = slices.Concat(pages...)
	slices.SortStableFunc(rows, func(a, b T) int { return strings.Compare(id(b), id(a)) })
	rows = slices.CompactFunc(rows, func(a, b T) bool { return id(a) == id(b) })
	if len(rows) <= pageSize {
		return rows, ""
	}
	return rows[:pageSize], id(rows[pageSize-1])
}

// report marks services as unavailable on the page. It returns the error if the request has no other.
func (r *request) report(failed []operator.ServiceError) error {
	for _, f := range failed {
		if len(r.services) == 1 || errors.Is(f.Err, operator.ErrInvalid) {
			return f.Err
		}
	}
	r.unavailable = append(r.unavailable, failed...)
	slices.SortStableFunc(r.unavailable, func(a, b operator.ServiceError) int { return strings.Compare(a.Service, b.Service) })
	r.unavailable = slices.CompactFunc(r.unavailable, func(a, b operator.ServiceError) bool { return a.Service == b.Service })
	return nil
}

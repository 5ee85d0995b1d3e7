package operator

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/capbus/gocap/storage"
)

// Named returns an Operator that sets Message.Service to a name, for use in Services.
func (o *Operator) Named(service string) *Operator {
	named := *o
	named.service = service
	return &named
}

// Service returns the name given to Named.
func (o *Operator) Service() string { return o.service }

// Services are the operators of several databases, each with a name of its own; see Named. Its
// methods read all of them at the same time. One that is down or locked is reported, and delays
// the result by at most about two seconds.
type Services []*Operator

// ServiceError is the failure of one service. The results of the others are still valid.
type ServiceError struct {
	Service string `json:"service"`
	Text    string `json:"error"`
	Err     error  `json:"-"`
}

// Each calls read for all services at the same time, each under its Operator.Watch. It returns
// the values of those that succeeded and the errors of the others, both in the order of s.
func Each[T any](ctx context.Context, s Services, read func(context.Context, *Operator) (T, error)) (values []T, failed []ServiceError) {
	results, errs := make([]T, len(s)), make([]error, len(s))
	var reading sync.WaitGroup
	for i, o := range s {
		reading.Go(func() {
			errs[i] = o.Watch(ctx, func(ctx context.Context) (err error) {
				results[i], err = read(ctx, o)
				return err
			})
		})
	}
	reading.Wait()
	for i, err := range errs {
		if err != nil {
			failed = append(failed, ServiceError{Service: s[i].service, Text: err.Error(), Err: err})
		} else {
			values = append(values, results[i])
		}
	}
	return values, failed
}

// ErrUnavailable means that the database did not answer a simple lookup in time.
var ErrUnavailable = errors.New("the database does not answer; it may be down, overloaded, locked or too distant for the answer time")

// DefaultAnswerTime is how long Watch waits for a lookup.
const DefaultAnswerTime = 1500 * time.Millisecond

// probeInterval is how long a call runs before, and between, the probes of its database.
const probeInterval = 200 * time.Millisecond

// WithAnswerTime returns a copy whose Watch waits the given time for a lookup, if it is positive.
// A lookup may have to connect, which takes up to ten round trips, so a distant database needs more
// than DefaultAnswerTime.
func (o *Operator) WithAnswerTime(limit time.Duration) *Operator {
	patient := *o
	patient.answerTime = max(limit, 0)
	return &patient
}

// Watch runs work, and cancels it with ErrUnavailable within two seconds if the database stops
// answering or a table is locked. Unlike a deadline, it lets a long scan finish. For a slow link,
// see WithAnswerTime.
func (o *Operator) Watch(ctx context.Context, work func(context.Context) error) error {
	ctx, cancel := context.WithCancelCause(ctx)
	var probing sync.WaitGroup
	defer probing.Wait()
	defer cancel(nil)
	probing.Go(func() {
		for {
			select {
			case <-ctx.Done():
				return
			case <-time.After(probeInterval):
				o.probe(ctx, cancel)
			}
		}
	})
	err := work(ctx)
	if cause := context.Cause(ctx); err != nil && errors.Is(cause, ErrUnavailable) {
		return cause
	}
	return err
}

// probe looks up a key in each table. Only silence counts: an error, such as for a missing
// table, is an answer.
func (o *Operator) probe(ctx context.Context, fail context.CancelCauseFunc) {
	lookUp := func(table string, read func()) {
		if ctx.Err() == nil {
			defer time.AfterFunc(cmp.Or(o.answerTime, DefaultAnswerTime), func() { fail(fmt.Errorf("%w (reading %s)", ErrUnavailable, table)) }).Stop()
			read()
		}
	}
	for _, box := range []Box{Received, Published} {
		lookUp(box.String()+" messages", func() {
			_, _ = o.store.List(ctx, Filter{Box: box, IDs: []storage.ID{{}}}, storage.Page{Limit: 1})
		})
	}
	lookUp("metadata", func() { _, _ = o.pauses.List(ctx, "", 1) })
	lookUp("sagas", func() { _, _ = o.Saga(ctx, "probe", "probe") })
}

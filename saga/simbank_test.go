package saga

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/capbus/gocap/saga/sagastate"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/subscribe"
)

// mode is what a topic's handler does for the time being.
type mode string

const (
	works             mode = "works"
	errs              mode = "returns an error"
	rejects           mode = "rejects"
	middlewareRejects mode = "its middleware rejects"
	unusableResult    mode = "returns an unusable result"
)

// account is what has really happened for a saga.
type account struct {
	id        string
	refusedBy int // a step, or -1
	books     []book
	aborted   bool
	ends      []Status
	// replied is when a step's reply to its action was in the coordinator's queue.
	replied map[string]time.Time
	// halted lists the commands, as "step op", whose permanent failure was reported.
	halted map[string]bool
}

// book counts the effects of one step.
type book struct{ done, undone, confirmed int }

func (b *book) of(op sagastate.Op) *int {
	switch op {
	case sagastate.Compensate:
		return &b.undone
	case sagastate.Confirm:
		return &b.confirmed
	}
	return &b.done
}

func stepName(i int) string      { return "abcde"[i : i+1] }
func stepNumber(name string) int { return int(name[0] - 'a') }

// account returns nil for the id of a probe.
func (s *simulation) account(id string) *account {
	if i := slices.IndexFunc(s.sagas, func(a *account) bool { return a.id == id }); i >= 0 {
		return s.sagas[i]
	}
	return nil
}

type (
	attemptKey struct{}
	attempt    struct {
		*delivery

		onCommit *func()
	}
)

// work is the handler of every participant.
func (s *simulation) work(ctx context.Context, id string) ([]byte, error) {
	at, _ := ctx.Value(attemptKey{}).(attempt)
	a, step := s.account(id), stepNumber(at.Step)
	b := &a.books[step]
	s.checkBegin(a, at.delivery)
	gateway := s.kind(step) == 'g' // it has idempotency keys, and takes no part in the transaction
	if gateway && at.Op == sagastate.Action {
		b.done = 1
	}
	result := `"receipt"`
	switch s.modes[at.message.Topic] {
	case errs:
		return nil, errors.New("unavailable")
	case rejects:
		return nil, subscribe.Reject(errors.New("broken"))
	case unusableResult:
		result = "17"
	case works, middlewareRejects:
	}
	if at.Op == sagastate.Action && a.refusedBy == step && !at.Required {
		return nil, Refuse("no")
	}
	if *at.onCommit = func() { *b.of(at.Op)++ }; gateway {
		*at.onCommit = func() { *b.of(at.Op) = b.done }
	}
	return []byte(result), nil
}

// checkBegin checks that an action does not begin well after the saga has given it up.
func (s *simulation) checkBegin(a *account, d *delivery) {
	if d.Op != sagastate.Action {
		return
	}
	saga, err := s.operator.Saga(s.ctx, simName, a.id)
	if err != nil {
		return
	}
	if call := saga.Steps[stepNumber(d.Step)].Calls[0]; call.Outcome == sagastate.TimedOut && time.Since(call.EndedAt) > 10*time.Second {
		s.violation("action begins after its deadline", "saga %s, step %s", a.id, d.Step)
	}
}

// commandEnded checks what follows a command's last attempt.
func (s *simulation) commandEnded(service *service, d *delivery, err error, replies []*delivery) {
	a, key := s.account(d.ID), fmt.Sprint(d.Step, " ", d.Op)
	var call *sagastate.Call
	if err != nil || d.Retries > 0 {
		call = s.call(d)
	}
	switch {
	case d.Op == "resolve":
	case err == nil && d.Retries > 0:
		s.must(service.participant.background(s.ctx, d.message.Topic))
		failed := storage.Filter{Box: storage.Inbox, Topic: d.message.Topic, CorrelationID: d.Run, States: []storage.State{storage.StateFailed}}
		listing, err := service.store.List(s.ctx, failed, storage.Page{Limit: storage.MaxPage, Content: true})
		s.must(err)
		if slices.ContainsFunc(listing.Rows, func(row *storage.Row) bool { return strings.Contains(string(row.Body), `"op":"`+string(d.Op)) }) && (d.Required || d.Op != sagastate.Action) {
			s.violation("repaired command stays failed", "saga %s, %s", a.id, key)
		}
	case err == nil:
	case strings.Contains(err.Error(), "Retention"):
		if a.halted[key] && call != nil && *a.books[stepNumber(d.Step)].of(d.Op) == 0 {
			s.violation("retry is rejected as too old", "saga %s, %s", a.id, key)
		}
	case len(replies) == 0 && !strings.Contains(err.Error(), "by hand"):
		s.violation("failure is not reported", "saga %s, %s: %v", a.id, key, err)
	case len(replies) > 0 && replies[0].Outcome == sagastate.Failed && !strings.Contains(string(replies[0].message.Body), "Retention"):
		a.halted[key] = true
		if call != nil && call.Retries > d.Retries {
			s.seen["failure after a retry"]++
		}
	}
	if err == nil && call != nil && a.halted[key] && time.Since(call.StartedAt) > s.retention+day {
		s.seen["retry after the retention"]++
	}
}

// call returns the call in flight that a command belongs to, or nil.
func (s *simulation) call(d *delivery) *sagastate.Call {
	saga, err := s.operator.Saga(s.ctx, simName, d.ID)
	if err != nil {
		return nil
	}
	if call := saga.Steps[stepNumber(d.Step)].InFlight(); call != nil && call.Op == d.Op {
		return call
	}
	return nil
}

func (s *simulation) replyQueued(d *delivery) {
	a := s.account(d.ID)
	if a != nil && (d.Op == sagastate.Action && d.Outcome == sagastate.Succeeded || d.Op == "signal") && a.replied[d.Step].IsZero() {
		a.replied[d.Step] = time.Now()
	}
}

func (s *simulation) replyLost(d *delivery) {
	if a := s.account(d.ID); a != nil {
		a.replied[d.Step] = time.Now().Add(1000 * day)
	}
}

// checkTimeouts checks that no action has timed out whose reply was waiting to be read.
func (s *simulation) checkTimeouts() {
	for _, saga := range s.list(Running, Compensating) {
		for i, step := range saga.Steps {
			replied := s.account(saga.ID).replied[step.Name]
			if len(step.Calls) == 0 || replied.IsZero() {
				continue
			}
			call, timeout := step.Calls[0], simTimeout
			if s.kind(i) == 'w' {
				timeout = time.Hour
			}
			if call.Outcome == sagastate.TimedOut && call.Retries == 0 && replied.Before(call.StartedAt.Add(timeout)) {
				s.violation("timeout with an unread reply", "saga %s, step %s", saga.ID, step.Name)
			}
		}
	}
}

func (s *simulation) finished(d *delivery) {
	a := s.account(d.ID)
	if a.ends = append(a.ends, d.Status); strings.Contains(string(d.message.Body), `"truncated":true`) {
		s.seen["truncated"]++
	}
}

package saga

import (
	"context"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/codec/encryption"
	"github.com/capbus/gocap/internal/bridge/extension"
	"github.com/capbus/gocap/internal/diag/ratelog"
	"github.com/capbus/gocap/internal/message/envelope"
	"github.com/capbus/gocap/internal/message/tenant"
	"github.com/capbus/gocap/internal/metadata/sagastore"
	"github.com/capbus/gocap/saga/sagastate"
	"github.com/capbus/gocap/storage"
)

const pollBatch = 100

// run polls for sagas with an expired deadline or a request.
func (d *driver[D]) run(ctx context.Context, replies extension.Subscription) {
	log := &ratelog.Logger{Log: d.bus.Options().Logger}
	warn := func(id string, err error) {
		log.StepFailed(ctx, "checking saga deadlines", err, slog.String("saga", d.def.Name), slog.String("id", id))
	}
	warn("", d.warnOfUnservedVersions(ctx))
	for wait := d.bus.Options().PollInterval; ; {
		select {
		case <-time.After(wait):
		case <-d.probes.arrived:
		case <-ctx.Done():
			return
		}
		begun := time.Now()
		wait = d.bus.Options().PollInterval
		if d.poll(withoutValues{ctx}, replies, warn) { //nolint:contextcheck // it wraps ctx
			wait = max(wait, 9*time.Since(begun)) // they stay due, so limit the scans to a tenth of the time
		}
	}
}

// poll reports whether a deadline waits for replies to be read.
func (d *driver[D]) poll(ctx context.Context, replies extension.Subscription, warn func(id string, err error)) (waiting bool) {
	caughtUp := d.probes.caughtUpTo()
	var needsProbe *sagastate.Saga // one of those that do; the probe joins its trace
	unread := sync.OnceValues(func() (unreadReplies, error) { return d.unread(ctx, replies) })
	warn("", d.eachDue(ctx, func(saga *sagastate.Saga) {
		var expired time.Time // deadlines pass up to then
		if deadline := nextDeadline(saga); !deadline.IsZero() && !deadline.After(time.Now()) {
			if deadline.After(caughtUp) {
				needsProbe = saga
			} else if pending, err := unread(); err != nil {
				warn("", err)
			} else if !pending.mayConcern(saga.ID, tenant.Header(d.bus.Options().TenantHeader).In(saga.Trace)) {
				expired = caughtUp
			}
			waiting = waiting || expired.IsZero()
			if expired.IsZero() && !d.def.hasRequest(saga) {
				return
			}
		}
		warn(saga.ID, d.inTx(ctx, func(ctx context.Context, tx storage.Tx) error {
			return d.change(ctx, tx, reply{ID: saga.ID, Run: saga.Run}, func(t *transition[D]) bool {
				t.expire(expired)
				return true
			})
		}))
	}))
	if d.probes.due(needsProbe != nil, d.bus.Options().PollInterval) {
		bounded, cancel := context.WithTimeout(ctx, storageTimeout)
		defer cancel()
		probe := d.def.probe(time.Now())
		probe.Opts = append(publishOptions(needsProbe.Run, probeHeaders(d.bus, needsProbe)), probe.Opts...)
		warn("", d.bus.PublishMany(bounded, cap.NoTx, probe))
	}
	return waiting
}

func (d *driver[D]) eachDue(ctx context.Context, f func(*sagastate.Saga)) error {
	for _, identity := range d.served {
		q := storage.SagaQuery{Name: d.def.Name, Definition: identity, DueBy: time.Now(), Limit: pollBatch}
		for {
			bounded, cancel := context.WithTimeout(ctx, storageTimeout)
			due, err := d.store.List(bounded, q)
			cancel()
			if err != nil {
				return err
			}
			for _, saga := range due {
				f(saga)
			}
			if len(due) < pollBatch {
				break
			}
			q.BeforeRun = due[pollBatch-1].Run
		}
	}
	return nil
}

// unreadReplies describes the replies and signals in the inbox.
type unreadReplies struct {
	ids     map[string]bool // of their sagas
	tenants map[string]bool // of those that wait for a key, and so may be for any saga of the tenant
}

func (u unreadReplies) mayConcern(id, tenantName string) bool {
	return u.ids[id] || u.tenants[tenantName] || u.tenants[""] || tenantName == "" && len(u.tenants) > 0
}

// unread returns the sagas that have a reply or a signal in the inbox. A probe can
// pass one that is being retried, or that was received by a paused instance or by one without the coordinator.
func (d *driver[D]) unread(ctx context.Context, replies extension.Subscription) (unreadReplies, error) {
	found := unreadReplies{map[string]bool{}, map[string]bool{}}
	pending := storage.Filter{
		Group: replies.Group, States: []storage.State{storage.StateScheduled, storage.StateRetrying},
		TopicPrefix: strings.TrimSuffix(replies.Topic, d.def.version()), // a signal may be addressed to another version
	}
	return found, d.eachReceived(ctx, pending, func(row *storage.Row) error {
		body, err := d.bodyOf(ctx, row)
		if err != nil && !encryption.IsPermanent(err) {
			header, _ := envelope.Parse(row.Body) // one of an unknown version has no tenant
			found.tenants[header.Tenant] = true
			return nil
		}
		r, err := decodeData[Info](body)
		own := row.Topic == replies.Topic && (row.Subscriber == replies.Name || row.Subscriber == "")
		if err == nil && (own && r.Op != opAttention || r.Op == opSignal) {
			found.ids[r.ID] = true
		}
		return nil
	})
}

// nextDeadline returns the earliest deadline of the calls that wait for a reply, or zero.
func nextDeadline(s *sagastate.Saga) (next time.Time) {
	for _, step := range s.Steps {
		if call := step.InFlight(); call != nil && !call.Stuck && call.Repair == "" && (next.IsZero() || call.Deadline.Before(next)) {
			next = call.Deadline
		}
	}
	return next
}

// hasRequest reports whether a repair or an abort waits for the coordinator.
func (d Definition[D]) hasRequest(s *sagastate.Saga) bool {
	for i := range s.Steps {
		if d.isAborted(s, i) {
			return true
		}
	}
	return slices.ContainsFunc(s.Steps, func(step sagastate.Step) bool { return step.InFlight() != nil && step.InFlight().Repair != "" })
}

// isAborted reports whether an abort has ended the wait for a step's action.
func (d Definition[D]) isAborted(s *sagastate.Saga, i int) bool {
	call := s.Steps[i].InFlight()
	return s.Aborted != "" && call != nil && call.Op == sagastate.Action && !call.Stuck && d.abortRules()[i] != sagastore.AbortTooLate
}

package saga

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/internal/backoff"
	"github.com/capbus/gocap/internal/extension"
	"github.com/capbus/gocap/internal/ratelog"
	"github.com/capbus/gocap/saga/sagastate"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
)

const (
	pollBatch = 100
	// envelopeBytes is enough for a command without its payload.
	envelopeBytes = 2 << 10
)

// Coordinator returns the subscription that drives the definition's sagas: it handles
// replies, timeouts and repairs. Any number of instances may serve it. The bus fails to
// start if the definition is invalid, or differs from that of unfinished sagas with the
// same Version.
func (d Definition[D]) Coordinator(opts ...subscribe.Option) subscribe.Subscription {
	d.Steps = slices.Clone(d.Steps)
	c := &coordinator[D]{def: d, identity: d.identity()}
	return subscribe.To(d.replyTopic(), c.handle, append(slices.Clip(opts), subscribe.Codec(transport.JSON), subscribe.Extend(table{}, c))...)
}

type coordinator[D any] struct {
	def      Definition[D]
	identity string
}

func (c *coordinator[D]) Prepare(ctx context.Context) error {
	if err := c.def.Validate(); err != nil {
		return err
	}
	unfinished, err := sessionOf(ctx).store.UnfinishedDefinitions(ctx, c.def.Name)
	if err != nil {
		return fmt.Errorf("saga %s: %w", c.def.Name, err)
	}
	// If a rolling deployment has left sagas of two definitions, each must be able to start.
	sameVersion := func(identity string) bool { return strings.HasPrefix(identity, c.def.version()+"-") }
	if slices.ContainsFunc(unfinished, sameVersion) && !slices.Contains(unfinished, c.identity) {
		return fmt.Errorf("saga %s: the steps or the data of %s have changed while sagas are in progress; "+
			"give the new definition a higher Version, and keep the old one's Coordinator: %w", c.def.Name, c.def.version(), ErrOtherDefinition)
	}
	return nil
}

func (c *coordinator[D]) handle(ctx context.Context, r reply) error {
	s := sessionOf(ctx)
	if r.Op == opAttention {
		return c.notify(ctx, s, r)
	}
	if err := r.validate(); err != nil {
		return subscribe.Reject(err)
	}
	step := slices.IndexFunc(c.def.Steps, func(s Step[D]) bool { return s.Name == r.Step })
	if step < 0 {
		return subscribe.Reject(fmt.Errorf("saga %s has no step %.100q", c.def.Name, r.Step))
	}
	tx, err := storage.TxFromContext(ctx)
	if err != nil {
		return err
	}
	return c.change(ctx, s, tx, r.ID, r.Run, func(t *transition[D]) bool { return t.reply(step, r) })
}

func (c *coordinator[D]) notify(ctx context.Context, s session, r reply) error {
	state, err := c.def.Get(ctx, s.bus, r.ID)
	if err != nil || state.Status != NeedsAttention || c.def.OnAttention == nil {
		return err
	}
	return c.def.OnAttention(ctx, state)
}

// change applies an event under the saga's row lock, and stores the new state together
// with the messages that it causes.
func (c *coordinator[D]) change(ctx context.Context, s session, tx storage.Tx, id, run string, event func(*transition[D]) bool) error {
	saga, err := s.store.Lock(ctx, tx, c.def.Name, id)
	if errors.Is(err, ErrNotFound) || err == nil && (saga.Run != run || saga.Status.Finished()) {
		return nil // a late reply
	} else if err != nil {
		return err
	}
	if err := checkIdentity(saga, c.identity); err != nil {
		return err
	}
	t := c.def.newTransition(s.bus, saga)
	if !event(t) {
		return nil
	}
	t.advance()
	record, err := saga.Record()
	if err != nil {
		return err
	}
	if saga.Status.Finished() {
		record.Keep = c.def.retention()
	}
	if err := s.store.UpdateSaga(ctx, tx, record); err != nil {
		return err
	}
	return t.publish(ctx, s.bus, tx.Value())
}

func (d Definition[D]) newTransition(bus *cap.Bus, s *sagastate.Saga) *transition[D] {
	o := bus.Options()
	limit := o.MaxBodySize
	if o.Transport != nil {
		if maxMessage := o.Transport.Traits().MaxMessage; maxMessage > 0 {
			limit = min(limit, maxMessage)
		}
	}
	return &transition[D]{def: d, saga: s, now: time.Now().UTC().Truncate(time.Millisecond), maxPayload: max(limit/2, limit-envelopeBytes)}
}

// publish sends the transition's commands and notifications.
func (t *transition[D]) publish(ctx context.Context, bus *cap.Bus, tx cap.Tx) error {
	s := t.saga
	if t.newlyStuck {
		bus.Options().Logger.LogAttrs(ctx, slog.LevelError, "saga needs attention", slog.String("saga", s.Name), slog.String("id", s.ID), slog.String("problem", s.Problem()))
		if t.def.OnAttention != nil {
			t.out = append(t.out, cap.Outgoing{Topic: t.def.replyTopic(), Msg: reply{Info: Info{Saga: s.Name, ID: s.ID, Run: s.Run, Op: opAttention}}})
		}
	}
	if s.Status.Finished() && t.def.FinishedTopic != "" {
		state, err := stateOf[D](s, s.Definition)
		if err != nil {
			return err
		}
		t.out = append(t.out, cap.Outgoing{Topic: t.def.FinishedTopic, Msg: &state})
	}
	for i := range t.out {
		t.out[i].Opts = publishOptions(s.Run, s.Trace)
	}
	return bus.PublishMany(ctx, tx, t.out...)
}

// withoutValues hides the span in which the bus was started, so that commands continue
// the trace of their saga.
type withoutValues struct{ context.Context } //nolint:containedctx // it is a context

func (withoutValues) Value(any) any { return nil }

// Run polls for sagas with an expired deadline or a requested repair.
func (c *coordinator[D]) Run(ctx context.Context) {
	s := sessionOf(ctx)
	log := &ratelog.Logger{Log: s.bus.Options().Logger}
	warn := func(id string, err error) {
		if err != nil && ctx.Err() == nil {
			log.Warn(ctx, "checking saga deadlines failed; retrying", "", slog.String("saga", c.def.Name), slog.String("id", id), slog.Any("err", err))
		}
	}
	warn("", c.warnOfUnservedVersions(ctx, s))
	q := storage.SagaQuery{SagaKey: storage.SagaKey{Name: c.def.Name}, Definition: c.identity, Limit: pollBatch}
	for q.BeforeRun != "" || backoff.Sleep(ctx, s.bus.Options().PollInterval) {
		q.DueBy = time.Now()
		bounded, cancel := context.WithTimeout(ctx, storageTimeout)
		due, err := s.store.List(bounded, q)
		cancel()
		warn("", err)
		for _, saga := range due {
			warn(saga.ID, s.inTx(withoutValues{ctx}, func(ctx context.Context, tx storage.Tx) error { //nolint:contextcheck // it wraps ctx
				return c.change(ctx, s, tx, saga.ID, saga.Run, func(t *transition[D]) bool {
					t.tick()
					return true
				})
			}))
		}
		if q.BeforeRun = ""; len(due) == pollBatch {
			q.BeforeRun = due[pollBatch-1].Run
		}
	}
}

func (c *coordinator[D]) warnOfUnservedVersions(ctx context.Context, s session) error {
	ctx, cancel := context.WithTimeout(ctx, storageTimeout)
	defer cancel()
	op, err := s.bus.Operator()
	if err != nil {
		return nil // Health still reports overdue sagas
	}
	versions, err := op.UnservedSagaVersions(ctx, c.def.Name)
	if len(versions) > 0 {
		s.bus.Options().Logger.LogAttrs(ctx, slog.LevelWarn, "unfinished sagas have no running coordinator; deploy the definition that started them",
			slog.String("saga", c.def.Name), slog.Any("versions", versions))
	}
	return err
}

// Inspect covers every version of the definition, so it finds those that are not deployed.
func (c *coordinator[D]) Inspect(ctx context.Context) (extension.Report, error) {
	s, key := sessionOf(ctx), storage.SagaKey{Name: c.def.Name}
	stuck, err := s.store.Sagas(ctx, storage.SagaQuery{SagaKey: key, Status: string(NeedsAttention), Limit: pollBatch})
	if err != nil {
		return extension.Report{}, err
	}
	overdue, err := s.store.Sagas(ctx, storage.SagaQuery{SagaKey: key, DueBy: time.Now().Add(-s.bus.Options().StallTimeout), Limit: pollBatch})
	return extension.Report{Name: c.def.Name, NeedAttention: len(stuck), Overdue: len(overdue)}, err
}

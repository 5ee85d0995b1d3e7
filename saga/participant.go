package saga

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"runtime/debug"
	"slices"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/internal/consumer"
	"github.com/capbus/gocap/internal/extension"
	"github.com/capbus/gocap/saga/sagastate"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
)

// Participant subscribes the handler of an action, a compensation or a confirmation. fn
// runs in the inbox transaction (see gormstore.Handle), so its writes take effect at most
// once per step. It is not called for a duplicate command, a compensation whose action
// never ran, or an action that arrives after its compensation.
//
// fn returns Refuse for a business refusal. Other errors are retried as usual, and the
// coordinator learns of a permanent failure. Exactly one group must handle the topic.
func Participant[P any](topic string, fn func(context.Context, P) error, opts ...subscribe.Option) subscribe.Subscription {
	if fn == nil {
		return subscribe.To(topic, fn) // reports it
	}
	return participant[P](func(ctx context.Context, payload P) ([]byte, error) { return nil, fn(ctx, payload) }).subscription(topic, opts)
}

// ParticipantWithResult is Participant for the action of a Call. cap.TxFromContext gives
// fn the transaction.
func ParticipantWithResult[P, R any](topic string, fn func(context.Context, P) (R, error), opts ...subscribe.Option) subscribe.Subscription {
	if fn == nil {
		return Participant[P](topic, nil)
	}
	return participant[P](func(ctx context.Context, payload P) ([]byte, error) {
		result, err := fn(ctx, payload)
		if err != nil {
			return nil, err
		}
		return transport.JSON.Encode(&result)
	}).subscription(topic, opts)
}

type refusalError struct{ reason string }

func (e *refusalError) Error() string { return "refused: " + e.reason }

// Refuse returns the error for a business refusal, such as a declined card. The action's
// writes are rolled back and the saga is compensated. After the point of no return it is
// retried like any error. From a compensation or a confirmation it is a permanent failure.
func Refuse(reason string) error { return &refusalError{storage.CleanError(reason)} }

type (
	stepKey     struct{}
	stepContext struct {
		info   Info
		result json.RawMessage
	}
)

// InfoFromContext returns the command that a participant is handling. Its Run, Step and
// Op make an idempotency key for calls to other systems.
func InfoFromContext(ctx context.Context) (Info, bool) {
	step, ok := ctx.Value(stepKey{}).(stepContext)
	return step.info, ok
}

// ActionResult gives a compensation or a confirmation the result of its action. Unlike
// the saga's data, it is also available after the action's reply has timed out.
func ActionResult[R any](ctx context.Context) (result R, err error) {
	step, _ := ctx.Value(stepKey{}).(stepContext)
	if len(step.result) == 0 {
		return result, errors.New("saga: no result of this step's action is stored")
	}
	return decodeData[R](step.result)
}

// participant is a handler that returns its encoded result.
type participant[P any] func(context.Context, P) ([]byte, error)

func (p participant[P]) subscription(topic string, opts []subscribe.Option) subscribe.Subscription {
	return subscribe.To(topic, p.handle, append(slices.Clip(opts), subscribe.Codec(transport.JSON), subscribe.Extend(table{}))...)
}

func (p participant[P]) handle(ctx context.Context, c command) error {
	if err := c.validate(); err != nil {
		return subscribe.Reject(err)
	}
	tx, err := storage.TxFromContext(ctx)
	if err != nil {
		return err
	}
	s := sessionOf(ctx)
	if err = p.run(ctx, s, tx, c); err == nil || errors.Is(err, errAwaitsOperator) {
		return err
	}
	_ = tx.Rollback() // what follows must outlast the handler's work
	refusal, refused := errors.AsType[*refusalError](err)
	if refused && c.Op != sagastate.Action {
		err = subscribe.Reject(err)
	} else if refused && !c.MustSucceed {
		return s.refuse(ctx, c, refusal.reason)
	}
	// If this reply is lost, the coordinator's deadline has the same effect.
	interrupted := ctx.Err() != nil && !errors.Is(context.Cause(ctx), context.DeadlineExceeded)
	if info, _ := cap.InfoFromContext(ctx); !interrupted && consumer.FailsPermanently(err, info.Attempt >= extension.MaxAttempts(ctx)) {
		return errors.Join(err, s.inTx(context.WithoutCancel(ctx), func(ctx context.Context, tx storage.Tx) error {
			if err := s.markFailed(ctx, tx, c); err != nil {
				return err
			}
			return s.reply(ctx, tx, c, reply{Info: c.Info, Outcome: sagastate.Failed, Reason: storage.CleanError(err.Error())})
		}))
	}
	return err
}

func (p participant[P]) run(ctx context.Context, s session, tx storage.Tx, c command) (err error) {
	defer func() {
		if v := recover(); v != nil { // the coordinator must learn of this failure too
			err = fmt.Errorf("handler panicked: %v\n%s", v, debug.Stack())
		}
	}()
	m, run, err := s.mark(ctx, tx, c)
	if info, _ := cap.InfoFromContext(ctx); err != nil || m.RefusedIn == info.Message.ID {
		return err
	}
	if run {
		payload, err := decodeData[P](c.Payload)
		if err != nil {
			return subscribe.Reject(fmt.Errorf("saga: the payload cannot be decoded as %T: %w", payload, err))
		}
		result, err := p(context.WithValue(ctx, stepKey{}, stepContext{c.Info, m.Result}), payload)
		if err == nil && result != nil && c.Op == sagastate.Action {
			m.Result = result
			err = s.updateMarker(ctx, tx, c, m)
		}
		if err != nil {
			return err
		}
	}
	return s.reply(ctx, tx, c, m.reply(c))
}

// refuse commits a refusal and its reply, unless another command of the step has come
// first. The inbox transaction is gone, so the message runs once more, finds the marker
// and succeeds. A savepoint would cost every action a statement instead.
func (s session) refuse(ctx context.Context, c command, reason string) error {
	info, _ := cap.InfoFromContext(ctx)
	m := marker{Action: sagastate.Refused, Reason: reason, RefusedIn: info.Message.ID, ValidUntil: c.ValidUntil}
	err := s.inTx(ctx, func(ctx context.Context, tx storage.Tx) error {
		if inserted, err := s.insertMarker(ctx, tx, c, m); err != nil || !inserted {
			return err
		}
		return s.reply(ctx, tx, c, m.reply(c))
	})
	if err != nil {
		return err
	}
	return subscribe.Snooze(0)
}

func (s session) reply(ctx context.Context, tx storage.Tx, c command, r reply) error {
	if c.Op == opResolve {
		return nil
	}
	info, _ := cap.InfoFromContext(ctx)
	return s.bus.Publish(ctx, tx.Value(), c.ReplyTo, r, publishOptions(c.Run, traceHeaders(info.Message.Headers))...)
}

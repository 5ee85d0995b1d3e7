package simulation

import (
	"context"
	"slices"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/saga"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/subscribe"
)

// resultTopic gets the replies, and what handlers publish. The body is the index of a delivery.
const resultTopic = "result"

// handlerError is the failure that a message's behavior causes.
type handlerError struct{ msg *message }

func (e *handlerError) Error() string { return "message " + e.msg.String() + " has failed" }

// handler is the application code of one subscription in one process. Every call that succeeds
// for a message stands for an effect outside the transaction, such as a mail.
type handler struct {
	*process

	sub         *subscription
	topicSuffix string
}

func (h *handler) subscription(sc *scenario) subscribe.Subscription {
	return h.subscriptionWith(sc, h.sub.options, nil)
}

func (h *handler) subscriptionWith(sc *scenario, options []option, mw []subscribe.Middleware) subscribe.Subscription {
	opts := []subscribe.Option{subscribe.With(mw...)}
	for _, o := range options {
		opts = append(opts, o.value)
	}
	if sc.needsRetryInterval(h.sub) {
		opts = append(opts, subscribe.FailedRetryInterval(retryInterval))
	}
	if sc.needsTopicAsName(h.sub) {
		opts = append(opts, subscribe.Name(h.sub.topic))
	}
	switch h.sub.kind {
	case batchHandler:
		return subscribe.ToBatch(h.sub.topic+h.topicSuffix, wrapped(h.sub, h.handleBatch), opts...)
	case replyHandler:
		return subscribe.Reply(h.sub.topic+h.topicSuffix, h.reply, opts...)
	case sagaAction, sagaCompensation:
		return saga.Participant(h.sub.topic, h.handleOne, opts...)
	case sagaCoordinator:
		return sc.sagaDefinition().Coordinator(opts...)
	default:
		return subscribe.To(h.sub.topic+h.topicSuffix, wrapped(h.sub, h.handleOne), opts...)
	}
}

// needsTopicAsName reports whether a subscription has the default name, and a release adds another handler of its topic.
func (sc *scenario) needsTopicAsName(s *subscription) bool {
	isSibling := func(other *subscription) bool { return other != s && other.group == s.group && other.topic == s.topic }
	hasSibling := sc.changes && sc.audited.group == s.group && sc.audited.topic == s.topic || slices.ContainsFunc(sc.subscriptions, isSibling)
	return s.name == s.topic && hasSibling
}

func (h *handler) reply(ctx context.Context, b body) (int, error) {
	d := h.deliveryTo(h.sub, h.messages[b.Number])
	if answer, _ := subscribe.AnswerFromContext(ctx); d.msg.tenant != "" && !h.tenantHeader {
		answer.Headers = map[string]string{tenantHeader: d.msg.tenant}
	}
	return d.index, h.handleOne(ctx, b)
}

func (h *handler) handleOne(ctx context.Context, b body) error {
	info, _ := cap.InfoFromContext(ctx)
	return h.handle(ctx, []body{b}, []cap.Info{info})
}

func (h *handler) handleBatch(ctx context.Context, bodies []body) error {
	return h.handle(ctx, bodies, subscribe.BatchFromContext(ctx))
}

func (h *handler) handle(ctx context.Context, bodies []body, infos []cap.Info) error {
	c := h.beginCall(ctx, bodies, infos)
	if c == nil {
		return errKilled
	}
	defer h.endCall(c)
	h.checkDefaultTimeout(ctx, c)
	if err := h.write(ctx, c, infos); err != nil {
		return err
	}
	if err := sleep(ctx, h.sub.work); err != nil {
		return err
	}
	if deadline, ok := ctx.Deadline(); ok && !time.Now().Before(deadline) {
		h.locked(func() { c.atDeadline = true })
	}
	failed, blocked := subscribe.BatchErrors{}, map[string]bool{}
	for i, e := range c.entries {
		if h.sub.keepsOrder() && blocked[h.sub.keyOf(e.msg)] {
			continue // docs/batches.md requires this.
		}
		err := h.behave(ctx, e)
		if err == nil {
			h.locked(func() { e.succeeded = !h.dead.Load() })
			continue
		}
		if !h.sub.namesFailures {
			return err
		}
		failed[i], blocked[h.sub.keyOf(e.msg)] = err, h.sub.keyOf(e.msg) != ""
	}
	h.locked(func() { c.completed, c.namedFailures = true, len(failed) > 0 })
	if h.sub.namesFailures {
		return failed
	}
	return nil
}

// write does the handler's work in the inbox transaction.
func (h *handler) write(ctx context.Context, c *call, infos []cap.Info) error {
	if !h.sub.usesTx {
		return nil
	}
	err := h.inInboxTx(ctx, func(tx *transaction) {
		for _, e := range c.entries {
			tx.writes = append(tx.writes, write{e.delivery, tx.tenant})
		}
	})
	for i, e := range c.entries {
		if err == nil && h.sub.publishes {
			var opts []cap.PublishOption
			if !h.tenantHeader {
				opts = append(opts, cap.WithHeader(tenantHeader, e.msg.tenant))
			}
			err = h.publishResult(ctx, e, infos[i], opts)
		}
	}
	return err
}

func (h *handler) publishResult(ctx context.Context, e *entry, info cap.Info, opts []cap.PublishOption) error {
	if !h.derivedIDs {
		return h.bus.Publish(ctx, nil, resultTopic, e.index, opts...)
	}
	return h.bus.JoinTx(ctx, func(ctx context.Context, tx cap.Tx) error {
		return h.bus.Publish(ctx, tx, resultTopic, e.index, append(opts, cap.WithCause(info), cap.WithDerivedID(""))...)
	})
}

// behave does what the behavior of a message says.
func (h *handler) behave(ctx context.Context, e *entry) error {
	m := e.msg
	failure := &handlerError{m}
	switch {
	case h.sub.kind == sagaCompensation:
	case m.behavior == rejected:
		return subscribe.Reject(failure)
	case m.behavior == refused && h.sub.topic == chargeTopic:
		return saga.Refuse("declined")
	case m.behavior == poison:
		h.locked(func() {
			if h.ended == never {
				h.die(time.Second)
			}
		})
		return errKilled
	case m.behavior == snoozes && e.ordinal <= m.failures:
		return subscribe.Snooze(time.Second)
	case m.behavior == conflicts && e.ordinal <= m.failures && h.sub.usesTx:
		return storage.ErrConflict
	case h.sub.partnerOutage.contains(e.call.start):
		return partnerError(m)
	case e.attempt > e.plannedFailures(), h.sub.breaker && e.ordinal > 2*e.plannedFailures(): // A probe is no attempt.
	case m.behavior == panics:
		panic(failure.Error())
	case m.behavior == retriesLater:
		return subscribe.RetryAfter(longestRetryWait, failure)
	case m.behavior == hangs && h.sub.timeout > 0:
		<-ctx.Done()
		return failure
	default:
		return failure
	}
	return nil
}

// plannedFailures returns the number of attempts that fail before one succeeds.
func (d *delivery) plannedFailures() int {
	switch d.msg.behavior {
	case fails, panics, hangs, retriesLater, invalid, ignorable:
		return d.msg.failures
	default:
		return 0
	}
}

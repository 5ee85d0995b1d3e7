package cap

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/capbus/gocap/internal/diag/clip"
	"github.com/capbus/gocap/internal/message/tenant"
	"github.com/capbus/gocap/internal/schedule"
	"github.com/capbus/gocap/internal/util/nilcheck"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/transport"
)

// timerGrace is how long a call goes on to name its appended messages after its context has ended.
const timerGrace = 5 * time.Second

var (
	errNoTimers  = errors.New("named timers need Options.Timers, which creates their table")
	errTimerName = errors.New("the name of the timer is empty")
	errTimerKey  = errors.New("a trace hook has changed the key of a timer; use WithKey")
	errTimerHook = errors.New("a trace hook has changed the tenant of a timer, whose name is per tenant; use ContextWithTenant")
)

// WithTimer names a delayed message, such as "cart-17/reminder". The message replaces the one that
// has the name, with its time, topic and body, and CancelTimer deletes it. Both take effect if the
// transaction commits, and lock the name until it ends. Names are per tenant.
//
// A message that is already due is not replaced: it is sent, and so is the new one. Without
// WithDelay or WithDueAt, the new one is due at once.
//
// A timer may have a key (WithKey), so that an ordered subscription's calls for that key do not
// overlap. The key gives it no place in the outbox: it delays no other message, and can arrive
// before or after any. So send an id, and let the handler read the current data.
//
// It needs Options.Timers. It cannot be combined with WithID, because each message of a name must
// be a new one to its subscribers.
func WithTimer(name string) PublishOption {
	name = strings.Clone(name)
	return func(o *publishOptions) {
		o.timer = name
		if name == "" {
			o.fail("WithTimer: %w", errTimerName)
		}
	}
}

// CancelTimer is Bus.CancelTimer on the bus whose handler runs with ctx, else on the default one.
// It returns ErrNoBus if there is none.
func CancelTimer(ctx context.Context, tx Tx, name string) (cancelled bool, err error) {
	b, err := busFrom(ctx)
	if err != nil {
		return false, fmt.Errorf("cap: cancel timer: %w", err)
	}
	return b.CancelTimer(ctx, tx, name)
}

// CancelTimer deletes the message that has a name of WithTimer, for the tenant of ctx. tx is as for
// Publish. If it returns true and the transaction commits, the message is never sent. It returns
// false if no message has the name, or that message is already due.
func (b *Bus) CancelTimer(ctx context.Context, tx Tx, name string) (cancelled bool, err error) {
	switch {
	case !b.opts.Timers:
		err = errNoTimers
	case name == "":
		err = errTimerName
	case tenant.From(ctx) != "" && b.opts.TenantHeader == "":
		err = tenant.ErrNoHeader
	default:
		timers := b.timersNamed(tenant.From(ctx), name, nil, nil)
		const mayBlockOthers = true
		_, err = b.write(ctx, tx, mayBlockOthers, func(w storage.Writer, tx Tx) (err error) {
			cancelled, err = b.appendWithTimers(ctx, w, tx, nil, timers)
			return err
		})
	}
	if err != nil {
		return false, fmt.Errorf("cap: cancel timer: %w", clip.Error(err))
	}
	return cancelled, nil
}

// timer is a stored name and the row that gets it, which is nil for a cancellation.
type timer struct {
	name string
	rec  *storage.Record

	tenant, key string
	headers     map[string]string // of the message, which hooks can still change
}

// timersNamed returns a name for each version that the bus serves, so that instances of all of them
// find the message.
func (b *Bus) timersNamed(tenantName, name string, rec *storage.Record, headers map[string]string) (timers []timer) {
	for _, version := range append([]string{b.opts.Version}, b.opts.AlsoVersions...) {
		timers = append(timers, timer{schedule.TimerDigest(version, b.opts.TopicNamePrefix, tenantName, name), rec, tenantName, headers[transport.HeaderKey], headers})
	}
	return timers
}

// appendWithTimers appends the records and sets the timers. It deletes a previous message only after
// Append, which can fail and leave the transaction usable.
func (b *Bus) appendWithTimers(ctx context.Context, w storage.Writer, tx Tx, recs []*storage.Record, timers []timer) (deleted bool, err error) {
	if len(timers) == 0 {
		return false, w.Append(ctx, recs...)
	}
	if own, ok := w.(storage.Tx); ok && nilcheck.IsNil(tx) {
		tx = own.Value()
	}
	names := make([]string, len(timers))
	for i, t := range timers {
		if t.rec != nil && t.headers[b.opts.TenantHeader] != t.tenant {
			return false, errTimerHook
		}
		if t.key != "" && t.headers[transport.HeaderKey] != t.key {
			return false, errTimerKey
		}
		names[i] = t.name
	}
	slices.Sort(names) // so that two calls cannot deadlock
	for _, name := range slices.Compact(names) {
		if err := b.table.LockTimer(ctx, tx, name); err != nil {
			return false, err
		}
	}
	if len(recs) > 0 {
		if err := w.Append(ctx, recs...); err != nil {
			return false, err
		}
	}
	finishing, cancel := context.WithCancel(context.WithoutCancel(ctx))
	defer cancel()
	defer context.AfterFunc(ctx, func() { time.AfterFunc(timerGrace, cancel) })()
	for _, t := range timers {
		found, err := b.table.SetTimer(finishing, tx, t.name, t.rec)
		if err != nil {
			return false, err
		}
		deleted = deleted || found
	}
	return deleted, nil
}

package cap

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"

	"github.com/capbus/gocap/internal/consumer/identity"
	"github.com/capbus/gocap/internal/message/ids"
	"github.com/capbus/gocap/internal/message/wire"
	"github.com/capbus/gocap/internal/util/nilcheck"
	"github.com/capbus/gocap/storage"
)

// WithDerivedID gives a handler's message the same id in every run, so that subscribers drop it as a duplicate
// if the handled message runs again, as after a restore. The id derives from the handled message, the group and
// name of its subscription, the new topic and name. It does not depend on Options.Version, the new body or the
// order of calls. name tells apart the messages that one run publishes on one topic, and may be empty.
//
// If the outbox already has the message, Publish leaves that one unchanged and succeeds. A replay
// that is meant to correct the message therefore sends nothing. The same id twice in one attempt is an error.
//
// It needs the handler's context, and in a batch handler also WithCause. It cannot be combined with WithTimer,
// nor with WithID in the same call of Publish or PublishMany.
func WithDerivedID(name string) PublishOption {
	name = strings.Clone(name)
	return func(o *publishOptions) {
		o.derived = true
		o.derivedName = name
	}
}

// deriveID applies WithDerivedID. The parts of the id and their order must never change.
func (o *publishOptions) deriveID(topic string) {
	switch m := o.handled.Message; {
	case !o.derived:
	case o.given || o.timer != "":
		o.fail("WithDerivedID excludes WithID and WithTimer")
	case m == nil:
		o.fail("WithDerivedID needs the context of a handler, and in a batch handler also WithCause")
	default:
		digest := ""
		if identity.IsForeign(m.Headers) || wire.ArrivedOn(m.Headers) == m.Topic { // its producer may reuse or copy ids
			digest = wire.ArrivalDigest(m.Headers, m.Body)
		}
		o.id = ids.Derived("handled", o.handled.Group, o.handled.Subscriber, m.Topic, m.ID, digest, topic, o.derivedName)
		o.given = true
	}
}

// derivedIDs are those that one attempt has published.
type derivedIDs struct{ used sync.Map }

type derivedIDsKey struct{}

// attemptContext returns the context for one attempt of a handler, with an empty record of the ids that the attempt derives.
func (b *Bus) attemptContext(ctx context.Context) context.Context {
	return context.WithValue(b.handlerContext(ctx), derivedIDsKey{}, &derivedIDs{})
}

// reserveDerived notes that the attempt uses the given ids of recs, of which n are derived. The caller undoes
// that with release if it does not store them. No error is ErrDuplicate, which callers tend to ignore.
func reserveDerived(ctx context.Context, recs []*storage.Record, n int) (release func(), err error) {
	attempt, ok := ctx.Value(derivedIDsKey{}).(*derivedIDs)
	if !ok {
		return nil, errors.New("WithDerivedID needs the context of a handler")
	}
	derived := slices.DeleteFunc(slices.Clone(recs), func(rec *storage.Record) bool { return !rec.GivenID })
	if len(derived) > n {
		return nil, errors.New("WithDerivedID and WithID treat duplicates differently; publish these messages in separate calls")
	}
	for i, rec := range derived {
		if _, used := attempt.used.LoadOrStore(rec.ID, true); used {
			attempt.release(derived[:i])
			return nil, fmt.Errorf("WithDerivedID: this attempt has already used the name on topic %s; give each message its own name", rec.Topic)
		}
	}
	return func() { attempt.release(derived) }, nil
}

func (d *derivedIDs) release(recs []*storage.Record) {
	for _, rec := range recs {
		d.used.Delete(rec.ID)
	}
}

// derivedWriter leaves out the records that an earlier attempt has stored.
type derivedWriter struct {
	storage.Writer

	abort   func() // prevents the commit; may be nil
	skipped map[storage.ID]bool
}

func (w *derivedWriter) Append(ctx context.Context, recs ...*storage.Record) error {
	if len(recs) > 1 {
		if err := w.Writer.Append(ctx, recs...); !errors.Is(err, ErrDuplicate) {
			return err
		}
	}
	for i, rec := range recs {
		err := w.Writer.Append(ctx, rec)
		if errors.Is(err, ErrDuplicate) {
			w.skipped[rec.ID] = true
		} else if err != nil {
			if i > len(w.skipped) && w.abort != nil { // a part of the messages must not commit
				w.abort()
			}
			return err
		}
	}
	return nil
}

// appendDerived stores records with derived ids, and their timers. It skips those that were stored before, and returns their
// ids.
func (b *Bus) appendDerived(ctx context.Context, w storage.Writer, tx Tx, recs []*storage.Record, timers []timer) (map[storage.ID]bool, error) {
	if own, ok := w.(storage.Tx); ok && nilcheck.IsNil(tx) {
		tx = own.Value()
	}
	derived := &derivedWriter{Writer: w, abort: b.aborter(ctx, tx), skipped: map[storage.ID]bool{}}
	_, err := b.appendWithTimers(ctx, derived, tx, recs, timers)
	return derived.skipped, err
}

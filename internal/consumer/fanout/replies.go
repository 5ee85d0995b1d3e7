package fanout

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/capbus/gocap/internal/message/ids"
	"github.com/capbus/gocap/internal/message/tenant"
	"github.com/capbus/gocap/internal/message/wire"
	"github.com/capbus/gocap/internal/util/backoff"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/transport"
)

const (
	// replyKind is part of the stored format. An entry has the id of the reply's row, or no value if
	// the reply is too large.
	replyKind = "reply"
	// maxReply keeps one reply from delaying the poll that all waiters share.
	maxReply = 1 << 20
	// A poll takes two statements at most, so these intervals allow 80 and 8 a second.
	replyInterval, failedReplyInterval = 25 * time.Millisecond, 250 * time.Millisecond
)

// Package cap documents these errors.
var (
	ErrNoReply = errors.New("no reply has arrived; the request is not withdrawn, so it may still be handled, " +
		"and it is sent only once its transaction has committed")
	ErrTooLarge = fmt.Errorf("the reply has more than %d bytes; reply with a reference to the data", maxReply)
	ErrErased   = errors.New("an operator has erased or deleted the reply")
)

var errStopped = errors.New("the bus has stopped")

// Replies is the extension that serves all reply topics of a running bus.
type Replies struct {
	tables        Tables
	tenantHeader  tenant.Header
	wake, stopped chan struct{}

	mu      sync.Mutex
	waiting map[string]*waiters // by the name of the entry
	lastErr error               // of the latest poll
}

// waiters are the callers that wait for one reply.
type waiters struct {
	count int
	done  chan struct{}
	reply *storage.Record
	err   error

	nameWithoutTenant    string // of the entry for the same request; empty if they have no tenant
	arrivedWithoutTenant bool
}

// NewReplies returns Replies that answer nobody until Run.
func NewReplies(t Tables, tenantHeader string) *Replies {
	return &Replies{
		tables: t, tenantHeader: tenant.Header(tenantHeader),
		wake: make(chan struct{}, 1), stopped: make(chan struct{}), waiting: map[string]*waiters{},
	}
}

func replyName(topic, tenantName string, request storage.ID) string {
	return storage.ID(ids.Derived(topic, request.String(), tenantName)).String()
}

// Prepare implements extension.Extension.
func (*Replies) Prepare(context.Context) error { return nil }

// Announce implements attempt.Route.Announce.
func (r *Replies) Announce(ctx context.Context, rec *storage.Record) error {
	headers, _ := wire.DecodeHeaders(rec.Headers) // damaged ones name no request
	request, err := storage.ParseID(headers[transport.HeaderCorrelationID])
	if err != nil {
		r.tables.log.Warn(ctx, "nobody can wait for a reply whose header cap-corr-id is not the id of a request", rec.Topic,
			slog.String("topic", rec.Topic), slog.String("msg_id", rec.MessageID))
		return nil
	}
	if r.tenantHeader != "" { // a responder need not copy the tenant, so that of the request has precedence
		err := r.tables.eachRow(ctx, storage.Outbox, []storage.ID{request}, func(sent *storage.Record) { headers, _ = wire.DecodeHeaders(sent.Headers) })
		if err != nil {
			return err
		}
	}
	e := storage.Entry{Kind: replyKind, Name: replyName(rec.Topic, r.tenantHeader.In(headers), request)}
	if len(rec.Body) <= maxReply {
		e.Value = rec.ID[:]
	}
	return r.tables.put(ctx, e, Retention)
}

// Wait returns the row of the reply to a request of the tenant of ctx. The caller must not change it.
func (r *Replies) Wait(ctx context.Context, topic string, request storage.ID) (*storage.Record, error) {
	name := replyName(topic, tenant.From(ctx), request)
	nameWithoutTenant := ""
	if tenant.From(ctx) != "" {
		nameWithoutTenant = replyName(topic, "", request)
	}
	w := r.join(name, nameWithoutTenant)
	var err error
	select {
	case <-w.done:
		return w.reply, w.err
	case <-r.stopped:
		err = errStopped
	case <-ctx.Done():
		err = ctx.Err()
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	w.count--
	if w.count == 0 && r.waiting[name] == w {
		delete(r.waiting, name)
	}
	if w.arrivedWithoutTenant {
		return nil, fmt.Errorf("%w: %w", missingTenantError{r.tenantHeader}, err)
	}
	return nil, fmt.Errorf("%w: %w", ErrNoReply, errors.Join(err, r.lastErr))
}

func (r *Replies) join(name, nameWithoutTenant string) *waiters {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.waiting[name] == nil {
		r.waiting[name] = &waiters{done: make(chan struct{}), nameWithoutTenant: nameWithoutTenant}
	}
	r.waiting[name].count++
	select {
	case r.wake <- struct{}{}:
	default:
	}
	return r.waiting[name]
}

// Run polls while anybody waits.
func (r *Replies) Run(ctx context.Context) {
	defer close(r.stopped)
	var tenantsChecked time.Time
	for err := error(nil); ctx.Err() == nil; {
		r.mu.Lock()
		names := slices.Collect(maps.Keys(r.waiting))
		r.lastErr = err
		r.mu.Unlock()
		err = nil
		if len(names) == 0 {
			select {
			case <-r.wake:
			case <-ctx.Done():
			}
			continue
		}
		next := time.Now().Add(replyInterval)
		for part := range slices.Chunk(names, storage.MaxEntryNames) {
			err = errors.Join(err, r.poll(ctx, part))
		}
		if err == nil && time.Since(tenantsChecked) >= missingTenantInterval {
			tenantsChecked = time.Now()
			err = r.findMissingTenants(ctx)
		}
		if err != nil && ctx.Err() == nil {
			next = time.Now().Add(failedReplyInterval)
			r.tables.log.StepFailed(ctx, "polling for replies", err)
		}
		backoff.Sleep(ctx, time.Until(next))
	}
}

func (r *Replies) poll(ctx context.Context, names []string) error {
	entries, err := r.tables.find(ctx, replyKind, names)
	if err != nil {
		return err
	}
	unread := map[storage.ID][]string{}
	for _, e := range entries {
		if rows := rowIDs(e.Value); len(rows) == 0 {
			r.finish(nil, ErrTooLarge, e.Name)
		} else {
			unread[rows[0]] = append(unread[rows[0]], e.Name)
		}
	}
	err = r.tables.eachRow(ctx, storage.Inbox, slices.Collect(maps.Keys(unread)), func(rec *storage.Record) {
		r.finish(rec, nil, unread[rec.ID]...)
		delete(unread, rec.ID)
	})
	if err != nil {
		return err
	}
	for _, names := range unread {
		r.finish(nil, ErrErased, names...)
	}
	return nil
}

func (r *Replies) finish(reply *storage.Record, err error, names ...string) {
	r.mu.Lock()
	defer r.mu.Unlock()
	for _, name := range names {
		if w := r.waiting[name]; w != nil {
			w.reply = reply
			w.err = err
			close(w.done)
			delete(r.waiting, name)
		}
	}
}

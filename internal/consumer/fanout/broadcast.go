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

	"github.com/capbus/gocap/internal/bridge/handlercall"
	"github.com/capbus/gocap/internal/consumer/attempt"
	"github.com/capbus/gocap/internal/consumer/identity"
	"github.com/capbus/gocap/internal/diag/advice"
	"github.com/capbus/gocap/internal/engine"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/transport"
)

const (
	// maxRate is the number of messages a second above which a subscription gets a warning.
	maxRate      = 100
	rateInterval = 10 * time.Second
)

var (
	errBehind = errors.New("this instance has not read the broadcasts for too long, or its handler is too slow for them")
	errGone   = errors.New("a message was erased or deleted before this instance read it")
)

// BroadcastConfig describes a subscription with subscribe.Broadcast.
type BroadcastConfig struct {
	Tables             Tables
	Group, Name, Topic string
	Versions           []string // that the bus serves
	Missed             func(context.Context)
	Created            time.Time // the application may have filled its cache since then
	PollInterval       time.Duration
	Advice             *advice.Notes
	Polling, Running   *engine.Stage
}

// Broadcast is the extension that runs the handler of one subscription on this instance.
type Broadcast struct {
	cfg     BroadcastConfig
	feed    *feed
	runner  *attempt.Runner
	syncs   chan chan error
	stopped chan struct{}

	cursor cursor
	missed bool // Missed has to be called
	count  int  // of the messages that were read after since
	since  time.Time
	recent map[messageKey]firstRow
}

type messageKey struct{ topic, id string }

// firstRow is the row by which a message was handled. It has another for each further matching subscription.
type firstRow struct {
	id   storage.ID
	read time.Time
}

// NewBroadcast returns a Broadcast that needs UseRunner before it runs.
func NewBroadcast(cfg BroadcastConfig) *Broadcast {
	cfg.PollInterval = min(cfg.PollInterval, pageTime)
	return &Broadcast{
		cfg: cfg, feed: newFeed(cfg.Tables, cfg.Group, cfg.Topic), recent: map[messageKey]firstRow{},
		syncs: make(chan chan error), stopped: make(chan struct{}),
	}
}

// UseRunner implements attempt.Caller.
func (b *Broadcast) UseRunner(r *attempt.Runner) { b.runner = r }

// Announce implements attempt.Route.Announce.
func (b *Broadcast) Announce(ctx context.Context, rec *storage.Record) error {
	return b.feed.append(ctx, rec.ID)
}

// Prepare skips the messages from before the start.
func (b *Broadcast) Prepare(ctx context.Context) error {
	rows, next, complete, err := b.feed.read(ctx, cursor{at: b.cfg.Created})
	if err != nil {
		return fmt.Errorf("read the recent broadcasts: %w", err)
	}
	b.cursor = next
	b.since = next.at
	b.missed = len(rows) > 0 || !complete
	return nil
}

// Run implements extension.Extension.
func (b *Broadcast) Run(ctx context.Context) {
	ticker := time.NewTicker(b.cfg.PollInterval)
	defer ticker.Stop()
	defer close(b.stopped)
	for b.reportMissed(ctx); ; {
		select {
		case <-ticker.C:
			_ = b.poll(ctx) // it is logged
		case result := <-b.syncs:
			result <- b.poll(ctx)
		case <-ctx.Done():
			return
		}
	}
}

// Sync returns after a poll that has begun after the call.
func (b *Broadcast) Sync(ctx context.Context) error {
	for result, syncs := make(chan error, 1), b.syncs; ; {
		select {
		case syncs <- result:
			syncs = nil
		case <-b.stopped:
			return errStopped
		case err := <-result:
			return err
		case <-ctx.Done():
			return context.Cause(ctx)
		}
	}
}

func (b *Broadcast) poll(ctx context.Context) error {
	defer b.reportMissed(ctx)
	rows, next, complete, err := b.feed.read(ctx, b.cursor)
	if err == nil && complete {
		err = b.handleAll(ctx, rows, next)
	} else if !complete {
		b.miss(ctx, errBehind)
	}
	b.cfg.Polling.Report(ctx, err, b.cfg.PollInterval+engine.StatementTimeout)
	if err == nil {
		b.cursor = next
		b.checkRate()
	}
	return err
}

func (b *Broadcast) handleAll(ctx context.Context, rows []storage.ID, read cursor) error {
	maps.DeleteFunc(b.recent, func(_ messageKey, first firstRow) bool { return read.at.Sub(first.read) > feedRetention })
	unread := map[storage.ID]bool{}
	for _, id := range rows {
		unread[id] = true
	}
	err := b.cfg.Tables.eachRow(ctx, storage.Inbox, rows, func(rec *storage.Record) {
		delete(unread, rec.ID)
		if !b.accept(rec) {
			return
		}
		b.count++
		if read.stale() {
			b.miss(ctx, errBehind)
		} else if ctx.Err() == nil {
			b.handle(ctx, rec)
		}
	})
	if err == nil && len(unread) > 0 {
		b.miss(ctx, errGone)
	}
	return err
}

// accept reports whether a row is for this subscription, and is not a second row of its message.
func (b *Broadcast) accept(rec *storage.Record) bool {
	key := messageKey{rec.Topic, rec.MessageID}
	if first, ok := b.recent[key]; ok && first.id != rec.ID || !transport.Match(b.cfg.Topic, rec.Topic) || !slices.Contains(b.cfg.Versions, rec.Version) {
		return false
	}
	b.recent[key] = firstRow{rec.ID, time.Now()}
	return true
}

func (b *Broadcast) handle(ctx context.Context, rec *storage.Record) {
	rec.Retries = 0 // those were attempts to announce it
	row := &engine.Row{Record: rec}
	if b.runner.HasExpired(row) {
		b.runner.ReportExpired(ctx, row)
		b.missed = true
		return
	}
	b.cfg.Running.Begin()
	var call sync.WaitGroup // runtime.Goexit must not end the polls
	call.Go(func() {
		b.runner.CallDirect(handlercall.WithBroadcast(ctx), ctx, row, identity.Message(rec), func(traced context.Context, err error) {
			b.cfg.Running.End(err, 0)
			if err != nil {
				b.miss(traced, fmt.Errorf("message %s: %w", rec.MessageID, err))
			} else {
				b.runner.ReportHandled()
			}
		})
	})
	call.Wait()
}

func (b *Broadcast) miss(ctx context.Context, cause error) {
	b.missed = true
	b.cfg.Tables.log.Warn(ctx, "broadcast not handled on this instance", b.runner.LogKey(),
		slog.String("group", b.cfg.Group), slog.String("subscriber", b.cfg.Name), slog.Any("err", cause))
}

func (b *Broadcast) reportMissed(ctx context.Context) {
	if b.missed && ctx.Err() == nil {
		b.cfg.Running.Begin()
		defer b.cfg.Running.Abort()
		var call sync.WaitGroup
		call.Go(func() {
			b.cfg.Tables.log.Guard(ctx, "Broadcast", func() {
				b.cfg.Missed(ctx)
				b.missed = false // after a panic, the next poll calls it again
			})
		})
		call.Wait()
	}
}

func (b *Broadcast) checkRate() {
	elapsed := time.Since(b.since)
	if float64(b.count) > maxRate*max(elapsed, rateInterval).Seconds() {
		b.cfg.Advice.Warn("a Broadcast subscription has had more messages a second than it is made for, which can delay them; put several changes into one message",
			slog.String("group", b.cfg.Group), slog.String("subscriber", b.cfg.Name), slog.Int("limit", maxRate))
	}
	if elapsed >= rateInterval {
		b.since = time.Now()
		b.count = 0
	}
}

package processor

import (
	"cmp"
	"context"
	"log/slog"
	"time"

	"github.com/capbus/gocap/internal/diag/ratelog"
	"github.com/capbus/gocap/internal/engine"
	"github.com/capbus/gocap/internal/util/backoff"
	"github.com/capbus/gocap/storage"
)

// purgeTimeout bounds one batch; a database that hangs must not hang the rounds.
const purgeTimeout = time.Minute

// Collector deletes expired terminal rows. Its fields are required unless noted.
type Collector struct {
	Storage   storage.Storage
	Log       *ratelog.Logger
	Version   string
	Also      []string         // other versions whose rows this bus works on; may be empty
	Interval  time.Duration    // between rounds
	BatchSize int              // maximum number of rows deleted at once
	Trace     *Trace           // may be nil
	Progress  *engine.Progress // may be nil
}

// Run works until ctx ends. Batches follow each other at once while they come
// back full.
func (c *Collector) Run(ctx context.Context) {
	failed := map[storage.Box]bool{}
	for {
		for _, box := range []storage.Box{storage.Outbox, storage.Inbox} {
			var err error
			for _, version := range append([]string{c.Version}, c.Also...) {
				err = cmp.Or(err, c.clean(ctx, box, version))
			}
			// A single failed round would be reported for a whole interval after an outage.
			if err == nil || failed[box] {
				c.Progress.Stage("deleting expired messages from "+engine.TableName(box)).Record(err, c.Interval+purgeTimeout)
			}
			failed[box] = err != nil
		}
		if !backoff.Sleep(ctx, c.Interval) {
			return
		}
	}
}

func (c *Collector) clean(ctx context.Context, box storage.Box, version string) error {
	for ctx.Err() == nil {
		pctx, cancel := context.WithTimeout(ctx, purgeTimeout)
		n, err := c.Storage.Purge(pctx, storage.Purge{Box: box, Version: version, Limit: c.BatchSize})
		cancel()
		if err != nil && ctx.Err() == nil {
			c.Log.Warn(ctx, "expired rows not deleted", box.String(), slog.String("box", box.String()), slog.Any("err", err))
		}
		c.Trace.collected(ctx, c.Log, box, n)
		if err != nil || n < c.BatchSize {
			return err
		}
	}
	return nil
}

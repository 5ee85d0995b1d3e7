package redis

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/capbus/gocap/transport/internal/broker"
)

// Backlogs are read by read.lua, which limits the bytes of a reply. A script cannot block, so an
// idle receiver waits with an ordinary read of one entry.

const (
	// maxBlock limits a blocking read, which cannot be interrupted when the receiver stops. It
	// is also how long busy streams can keep a receiver from looking at the others.
	maxBlock = 250 * time.Millisecond
	// fewStreams is how many streams are cheap enough to look at with every read of a backlog.
	fewStreams = 16
)

// The modes of read.lua.
const (
	readNew       = "new"
	readAbandoned = "abandoned" // entries that no receiver has renewed for its lease
	readOrdered   = "ordered"
)

func (r *reader) fetch(ctx context.Context, limit int) ([]record, error) {
	if len(r.unclaimed) == 0 && time.Since(r.refreshed) >= r.cfg.RefreshInterval {
		added, err := r.joinStreams(ctx, r.src, r.streams)
		if err != nil {
			return nil, err
		}
		r.streams = append(r.streams, added...)
		r.unread = append(r.unread, added...)
		r.refreshed = time.Now()
		if !r.src.Ordered {
			r.unclaimed = slices.Clone(r.streams)
		}
	}
	if len(r.unclaimed) > 0 {
		defer func() { r.refreshed = time.Now() }() // a slow search must leave time for reading
		return r.readBacklog(ctx, readAbandoned, &r.unclaimed, limit)
	}
	if len(r.surplus) > 0 {
		return r.readBacklog(ctx, readAbandoned, &r.surplus, limit)
	}
	// Polling many streams takes many scripts, and must not be due again before it has ended.
	pollInterval := maxBlock * time.Duration(1+len(r.streams)/streamsPerScript)
	if time.Since(r.polled) > pollInterval || len(r.unread) > 0 && len(r.streams) <= fewStreams {
		r.unread = append(r.unread, without(r.streams, r.unread)...)
		r.polled = time.Now()
	}
	switch {
	case len(r.unread) == 0:
		return r.await(ctx)
	case r.src.Ordered:
		return r.readBacklog(ctx, readOrdered, &r.unread, limit)
	}
	return r.readBacklog(ctx, readNew, &r.unread, limit)
}

// without returns the elements of a that are not in b.
func without(a, b []string) []string {
	excluded := make(map[string]bool, len(b))
	for _, s := range b {
		excluded[s] = true
	}
	return slices.DeleteFunc(slices.Clone(a), func(s string) bool { return excluded[s] })
}

// readBacklog reads from the first streams of a queue. It removes those that have no more
// entries, and moves one that has to the end.
func (r *reader) readBacklog(ctx context.Context, mode string, queue *[]string, limit int) (all []record, _ error) {
	streams := (*queue)[:min(len(*queue), streamsPerScript)]
	keys := append([]string{r.deletedKey()}, streams...)
	args := []any{mode, r.src.Group, r.id, limit, r.budget.bytes(), r.cfg.Lease.Milliseconds(), r.cfg.CAPLease.Milliseconds()}
	if mode == readOrdered {
		for _, stream := range streams {
			args = append(args, r.cursors[stream].id, r.cursors[stream].ordinal)
		}
	}
	began := time.Now()
	reply, err := transfer(ctx, r.Transport, broker.StopTimeout, false, func(client goredis.UniversalClient) ([]any, error) {
		return r.eval(ctx, client, r.scripts.read, keys, args...).Slice()
	})
	if err != nil {
		return nil, r.readFailed(err)
	}
	r.reportLosses(ctx, reply)
	finished, results := int(item[int64](reply, 1)), item[[]any](reply, 2)
	if len(results) == 0 || len(results) > len(streams) || finished > len(results) {
		return nil, errMalformedReply
	}
	size := 0
	for i := range results {
		result := item[[]any](results, i)
		records, bytes := parseEntries(streams[i], item[[]any](result, 0))
		if mode == readOrdered {
			r.advance(streams[i], records, cursor{item[string](result, 1), item[int64](result, 2)})
		}
		all = append(all, records...)
		size += bytes
	}
	r.budget.succeeded(size, time.Since(began))
	if item[int64](reply, 3) == 1 {
		r.surplus = []string{streams[len(results)-1]}
	}
	*queue = append((*queue)[len(results):], streams[finished:len(results)]...)
	return all, nil
}

// parseEntries converts entries as a script returns them, and adds up their sizes.
func parseEntries(stream string, entries []any) (records []record, size int) {
	records = make([]record, len(entries))
	for i := range entries {
		entry := item[[]any](entries, i)
		fields := item[[]any](entry, 1)
		values := make(map[string]any, len(fields)/2)
		for j := 0; j+1 < len(fields); j += 2 {
			name := item[string](fields, j)
			values[name] = fields[j+1]
			size += len(name) + len(item[string](fields, j+1))
		}
		records[i] = record{ID: item[string](entry, 0), Values: values, stream: stream}
	}
	return records, size
}

// await waits for the next entry of any stream.
func (r *reader) await(ctx context.Context) (all []record, _ error) {
	defer func() { r.polled = time.Now() }()
	block := min(maxBlock, r.cfg.RefreshInterval)
	if len(r.streams) == 0 {
		return nil, broker.Sleep(ctx, block)
	}
	command := r.blockingRead(block)
	streams, err := transfer(ctx, r.Transport, broker.StopTimeout, false, func(client goredis.UniversalClient) ([]goredis.XStream, error) {
		// The methods of the client would set a timeout that a large entry can exceed.
		read := goredis.NewXStreamSliceCmd(ctx, command...)
		if err := client.Process(ctx, read); err != nil && !errors.Is(err, goredis.Nil) {
			return nil, err
		}
		return read.Val(), nil
	})
	if err != nil {
		return nil, r.readFailed(err)
	}
	for _, s := range streams {
		for _, m := range s.Messages {
			rec := record{XMessage: m, stream: s.Stream}
			if r.src.Ordered {
				r.cursors[s.Stream] = r.cursors[s.Stream].next(m.ID)
				rec.ordinal = r.cursors[s.Stream].ordinal
			}
			all = append(all, rec)
		}
		r.unread = append(r.unread, s.Stream)
	}
	return all, nil
}

func (r *reader) blockingRead(block time.Duration) []any {
	command := []any{"xreadgroup", "group", r.src.Group, r.id}
	if r.src.Ordered {
		command = []any{"xread"}
	}
	command = append(command, "count", 1, "block", block.Milliseconds(), "streams")
	for _, stream := range r.streams {
		command = append(command, stream)
	}
	for _, stream := range r.streams {
		command = append(command, cmp.Or(r.cursors[stream].id, ">"))
	}
	return command
}

func (r *reader) readFailed(err error) error {
	switch {
	case closedByServer(err):
		r.budget.failed()
		return fmt.Errorf("read: %w (if this repeats, check the server's client-output-buffer-limit and maxmemory-clients)", err)
	case timedOut(err):
		r.budget.failed()
	}
	return fmt.Errorf("read: %w", err)
}

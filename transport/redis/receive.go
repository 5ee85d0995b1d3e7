package redis

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/internal/broker"
)

// maxBlock limits a blocking read, which cannot be interrupted when the receiver stops.
const maxBlock = 250 * time.Millisecond

// reader is the state of one Receive call.
type reader struct {
	*Transport

	src transport.Source
	id  string

	// Only the goroutine that fetches uses these.
	streams   []string
	refreshed time.Time
	cursors   map[string]string // by stream: where claiming or, if ordered, reading continues
}

// Receive implements transport.Transport.
func (t *Transport) Receive(ctx context.Context, src transport.Source, deliver func(context.Context, []transport.Delivery)) error {
	streams, err := t.declare(ctx, src)
	if err == nil {
		id, release := t.receivers.Take(src.Group)
		defer release()
		r := &reader{Transport: t, src: src, id: id, streams: streams, cursors: map[string]string{}}
		err = classify(r.run(ctx, deliver))
	}
	if ctx.Err() != nil {
		return nil
	}
	return err
}

func (r *reader) run(ctx context.Context, deliver func(context.Context, []transport.Delivery)) error {
	receiver := broker.Receiver[record]{
		Fetch: r.fetch, Decode: r.decode, Ack: r.ack,
		Renew:            func(ctx context.Context, held []record) error { return r.setIdle(ctx, held, 0) },
		RenewInterval:    r.cfg.Lease / 3,
		Maintain:         func(ctx context.Context) error { return r.maintainGroup(ctx, r.src.Group) },
		MaintainInterval: maintenanceIntervals * r.cfg.RefreshInterval,
		Release:          func(ctx context.Context, held []record) { _ = r.setIdle(ctx, held, r.cfg.Lease) },
	}
	if r.cfg.Stream != "" {
		receiver.Patterns = func(ctx context.Context) ([]string, error) {
			return r.client.SMembers(ctx, r.patternsKey(r.src.Group)).Result()
		}
	}
	if r.src.Ordered {
		if err := r.acquireLease(ctx); err != nil {
			return err
		}
		receiver.Log = func(rec record) string { return rec.stream }
		receiver.Ack, receiver.Renew, receiver.Release = r.commit, r.renewLease, r.releaseLease
	}
	return receiver.Run(ctx, r.src, deliver)
}

func (r *reader) fetch(ctx context.Context, limit int) ([]record, error) {
	ctx, cancel := context.WithTimeout(ctx, broker.Timeout)
	defer cancel()
	if time.Since(r.refreshed) >= r.cfg.RefreshInterval {
		added, err := r.joinStreams(ctx, r.src, r.streams)
		if err != nil {
			return nil, err
		}
		r.streams = append(r.streams, added...)
		if !r.src.Ordered {
			if claimed, err := r.claim(ctx, limit); err != nil || len(claimed) > 0 {
				return claimed, err
			}
		}
		r.refreshed = time.Now()
	}
	block := min(maxBlock, r.cfg.RefreshInterval)
	if len(r.streams) == 0 {
		return nil, broker.Sleep(ctx, block)
	}
	if r.src.Ordered {
		return r.readInOrder(ctx, limit, block)
	}
	return records(r.client.XReadGroup(ctx, &goredis.XReadGroupArgs{
		Group: r.src.Group, Consumer: r.id, Count: int64(limit), Block: block,
		Streams: slices.Concat(r.streams, slices.Repeat([]string{">"}, len(r.streams))),
	}).Result())
}

func records(streams []goredis.XStream, err error) (all []record, _ error) {
	if err != nil && !errors.Is(err, goredis.Nil) {
		return nil, err
	}
	for _, s := range streams {
		for _, m := range s.Messages {
			all = append(all, record{m, s.Stream})
		}
	}
	return all, nil
}

// claim takes over the entries that no receiver has renewed for a lease.
func (r *reader) claim(ctx context.Context, limit int) ([]record, error) {
	pipe := r.client.Pipeline()
	cmds := make([]*goredis.XAutoClaimCmd, len(r.streams))
	for i, stream := range r.streams {
		cmds[i] = pipe.XAutoClaim(ctx, &goredis.XAutoClaimArgs{
			Stream: stream, Group: r.src.Group, Consumer: r.id,
			MinIdle: r.cfg.Lease, Start: cmp.Or(r.cursors[stream], "0"), Count: int64(limit),
		})
	}
	_, err := pipe.Exec(ctx)
	claimed := make([]goredis.XStream, len(cmds))
	for i, stream := range r.streams {
		claimed[i].Stream = stream
		claimed[i].Messages, r.cursors[stream] = cmds[i].Val()
	}
	return records(claimed, err)
}

func (r *reader) ack(ctx context.Context, acked []record) error {
	return r.perStream(ctx, acked, func(pipe goredis.Pipeliner, stream string, ids []string) {
		pipe.XAck(ctx, stream, r.src.Group, ids...)
	})
}

// setIdle sets the idle time of pending entries, which decides when others may claim them.
func (r *reader) setIdle(ctx context.Context, held []record, idle time.Duration) error {
	return r.perStream(ctx, held, func(pipe goredis.Pipeliner, stream string, ids []string) {
		args := []any{"xclaim", stream, r.src.Group, r.id, 0}
		for _, id := range ids {
			args = append(args, id)
		}
		pipe.Do(ctx, append(args, "idle", idle.Milliseconds(), "justid")...)
	})
}

// perStream runs one command for each stream of the records, in a pipeline.
func (r *reader) perStream(ctx context.Context, all []record, add func(pipe goredis.Pipeliner, stream string, ids []string)) error {
	byStream := map[string][]string{}
	for _, rec := range all {
		byStream[rec.stream] = append(byStream[rec.stream], rec.ID)
	}
	pipe := r.client.Pipeline()
	for stream, ids := range byStream {
		add(pipe, stream, ids)
	}
	_, err := pipe.Exec(ctx)
	return err
}

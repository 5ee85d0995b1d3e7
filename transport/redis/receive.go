package redis

import (
	"context"
	"sync"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/internal/broker"
)

// reader is the state of one Receive call.
type reader struct {
	*Transport

	src transport.Source
	id  string

	// Only the goroutine that fetches uses these.
	streams   []string
	unread    []string // the streams that may have new entries
	unclaimed []string // the streams that are still to be searched for abandoned entries
	surplus   []string // the stream whose entries did not fit into the last read, and were abandoned
	refreshed time.Time
	polled    time.Time         // when all streams were last asked for new entries
	cursors   map[string]cursor // by stream, if ordered
}

// Receive implements transport.Transport.
func (t *Transport) Receive(ctx context.Context, src transport.Source, deliver func(context.Context, []transport.Delivery)) error {
	streams, err := t.declare(ctx, src)
	if err == nil && t.hasParts() {
		err = t.receiveParts(ctx, src, streams, deliver)
	} else if err == nil {
		id, release := t.receivers.Take(src.Group)
		defer release()
		r := &reader{Transport: t, src: src, id: id, streams: streams, cursors: map[string]cursor{}}
		err = classify(r.run(ctx, deliver))
	}
	if ctx.Err() != nil {
		return nil
	}
	return err
}

func (r *reader) run(ctx context.Context, deliver func(context.Context, []transport.Delivery)) error {
	memory := r.watchMemory(ctx)
	receiver := broker.Receiver[record]{
		Fetch: r.fetch, Decode: r.decode, Ack: r.ack,
		Renew:            func(ctx context.Context, held []record) error { return r.setIdle(ctx, held, 0) },
		RenewInterval:    r.cfg.Lease / 3,
		Maintain:         func(ctx context.Context) error { return r.maintainGroup(ctx, r.src.Group, memory.state(ctx)) },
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
		r.sharing.ordered.LoadOrStore(r.src.Group, new(sync.Once))
		receiver.Log = func(rec record) string { return rec.stream }
		receiver.Ack = r.commit
		receiver.Renew = r.renewLease
		receiver.Release = r.releaseLease
	} else {
		receiver.Stranded = r.stranded
	}
	return receiver.Run(ctx, r.src, deliver)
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

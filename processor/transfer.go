package processor

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"

	"github.com/capbus/gocap/internal/engine"
	"github.com/capbus/gocap/internal/engine/localqueue"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/transport"
)

const (
	// maxFollowers bounds the rows behind the heads of their keys that one transfer includes, unless that leaves
	// a key fewer than minFollowers.
	maxFollowers, minFollowers = 2000, 16
	// followedKeys is how many keys are read at once. For more, MySQL returns only the heads.
	followedKeys = 64
)

// errWorkerLost is added to the error of an unroutable row whose subscriber is expected back.
var errWorkerLost = errors.New("a worker with the handler has crashed or lost its lease")

// refusedRow is a row with the error of its send.
type refusedRow struct {
	*engine.Row

	err error
}

// mayBelongElsewhere reports whether the queue of another process may take a row that was not sent. A bus keeps
// the topics that it subscribes to, so a row is never passed back.
func (d *Dispatcher) mayBelongElsewhere(r *engine.Row, err error) bool {
	return d.cfg.Local != nil && errors.Is(err, transport.ErrUnroutable) && !d.cfg.Local.Groups().Take(r.Topic)
}

// transferOrFail gives rows of one topic and lease to a worker that subscribes to the topic. They are unroutable only if
// a read after their send shows no such worker, so AllowUnroutable discards nothing that a running or lost worker would take.
func (d *Dispatcher) transferOrFail(work context.Context, stage *engine.Stage, rows []refusedRow) {
	if len(rows) == 0 {
		return
	}
	lease := rows[0].Lease
	topic := rows[0].Topic
	ctx, cancel := pollContext(work, lease)
	defer cancel()
	workers, lost, err := d.cfg.Local.Workers(ctx, lease.Version())
	delegate := len(workers) > 0 && d.vacant()
	subscribers := slices.DeleteFunc(workers, func(w localqueue.Worker) bool { return !w.Groups.Take(topic) })
	switch {
	case len(subscribers) > 0:
		chosen := subscribers[rand.IntN(len(subscribers))] //nolint:gosec // any one
		err = d.transfer(ctx, chosen, rows)
	case err == nil && !delegate:
		var stored bool
		if stored, err = d.storeForAbsent(ctx, rows); stored {
			stage.Advance()
			return
		}
		if err != nil {
			break
		}
		awaited := slices.ContainsFunc(lost, func(w localqueue.Worker) bool { return w.Groups.Take(topic) })
		for _, r := range rows {
			if awaited {
				r.err = fmt.Errorf("%w; %w", r.err, errWorkerLost)
			}
			d.sendFailed(work, stage, r.Row, r.err)
		}
		return
	}
	if err != nil && work.Err() == nil && !lease.Over() {
		stage.Report(work, err, d.retry.cfg.PollInterval)
	} else {
		stage.Record(nil, 0)
	}
	if delegate {
		d.delegate(work)
	}
	for _, r := range rows {
		d.executor.Release(r.Row) // if it is still this instance's, the next scan finds it
	}
}

// storeForAbsent records rows as sent if a subscription without an instance has got them.
func (d *Dispatcher) storeForAbsent(ctx context.Context, refused []refusedRow) (stored bool, err error) {
	if d.cfg.StoreUnroutable == nil {
		return false, nil
	}
	rows := make([]*engine.Row, len(refused))
	msgs := make([]*transport.Message, len(refused))
	for i, r := range refused {
		rows[i] = r.Row
		if msgs[i], err = message(r.Record); err != nil {
			return false, err
		}
		if d.cfg.Stamp != nil {
			d.cfg.Stamp(msgs[i])
		}
	}
	if stored, err = d.cfg.StoreUnroutable(ctx, msgs); stored {
		d.untaken.sent(rows)
		d.unsent.sent(rows)
		d.executor.Succeeded(d.cfg.KeepSent, rows...)
	}
	return stored, err
}

// transfer gives rows to another owner, together with this instance's later rows of their keys. Those would
// otherwise each need a poll in both processes.
func (d *Dispatcher) transfer(ctx context.Context, to localqueue.Worker, refused []refusedRow) error {
	rows := make([]*engine.Row, len(refused))
	for i, r := range refused {
		rows[i] = r.Row
	}
	lease := rows[0].Lease
	behind, err := followers(ctx, rows)
	if err == nil {
		err = cutMixedKeys(ctx, lease, behind, to.Groups)
	}
	if err != nil {
		return err
	}
	var ids []storage.ID
	for _, r := range rows {
		ids = append(append(ids, r.ID), behind[r.Key]...)
	}
	if err := lease.Transfer(ctx, to.Owner, ids...); err != nil {
		return err
	}
	d.forgetUnroutable(func(topic string) bool { return topic == rows[0].Topic })
	d.unsent.sent(rows)
	d.cfg.Announcer.Committed()
	return nil
}

// followers returns, by key, what a lease owns behind some of its rows. It omits the rows before
// them, which are sent and only wait for their outcome to be stored.
func followers(ctx context.Context, rows []*engine.Row) (map[string][]storage.ID, error) {
	behind := map[string][]storage.ID{}
	first := map[storage.ID]bool{}
	var keys []string
	for _, r := range rows {
		if r.Key != "" {
			first[r.ID] = true
			keys = append(keys, r.Key)
		}
	}
	lease := rows[0].Lease
	reached := map[string]bool{}
	for part := range slices.Chunk(keys, followedKeys) {
		unfinished, err := lease.Heads(ctx, storage.HeadQuery{Keys: part, Depth: max(minFollowers, maxFollowers/len(keys))})
		if err != nil {
			return nil, err
		}
		for _, h := range unfinished {
			if reached[h.Key] && h.Owner == lease.Number() {
				behind[h.Key] = append(behind[h.Key], h.ID)
			}
			if first[h.ID] {
				reached[h.Key] = true
			}
		}
	}
	return behind, nil
}

// cutMixedKeys leaves a key only minFollowers if the worker lacks the topic of one of those. It would pass the
// others on again, so a key whose topics alternate would have its whole backlog rewritten for each row.
func cutMixedKeys(ctx context.Context, lease *engine.Lease, behind map[string][]storage.ID, worker localqueue.Groups) error {
	for key, ids := range behind {
		if len(ids) <= 2*minFollowers { // the read would cost as much as it can save
			continue
		}
		next, _, err := lease.Due(ctx, storage.Query{IDs: ids[:minFollowers]})
		if err != nil {
			return err
		}
		if slices.ContainsFunc(next, func(rec *storage.Record) bool { return !worker.Take(rec.Topic) }) {
			behind[key] = ids[:minFollowers]
		}
	}
	return nil
}

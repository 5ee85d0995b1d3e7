package processor

import (
	"context"
	"log/slog"
	"slices"

	"github.com/capbus/gocap/internal/engine/localqueue"
)

// vacant reports that the transport is an in-process queue without any subscriber.
func (d *Dispatcher) vacant() bool { return d.cfg.Local != nil && d.cfg.Local.Vacant() }

// NoticeWorkers looks for workers in other processes without waiting for a send. A bus that can route nothing
// then delegates. Any bus forgets the unroutable topics of those workers, which have made the rows due for themselves.
func (d *Dispatcher) NoticeWorkers(ctx context.Context) {
	if d.cfg.Local == nil {
		return
	}
	workers, _, _ := d.cfg.Local.Workers(ctx, d.renewer.Version()) // after an error, the next unroutable send asks again
	if len(workers) == 0 {
		return
	}
	d.forgetUnroutable(func(topic string) bool {
		return slices.ContainsFunc(workers, func(w localqueue.Worker) bool { return w.Groups.Take(topic) })
	})
	if d.vacant() {
		d.delegate(ctx)
	}
}

// delegate gives up all rows at once, by releasing the leases. The bus then publishes unowned rows and takes over
// none, even after the workers have gone.
func (d *Dispatcher) delegate(ctx context.Context) {
	if was := d.setDelegating(true); !was {
		d.cfg.Log.Log.LogAttrs(ctx, slog.LevelInfo, "this process has no subscriptions, and leaves its messages to the workers that share its tables")
	}
}

func (d *Dispatcher) setDelegating(on bool) (was bool) {
	d.delegation.Lock()
	defer d.delegation.Unlock()
	was = d.delegating.Swap(on)
	for _, renewer := range d.renewers() {
		if on {
			renewer.Rest()
		} else {
			renewer.Resume()
		}
	}
	return was
}

// Delegating reports whether the bus leaves all rows to workers in other processes.
func (d *Dispatcher) Delegating() bool { return d.delegating.Load() }

// Reconsider ends the delegation if another bus has subscribed on the same queue since.
func (d *Dispatcher) Reconsider() {
	if d.Delegating() && !d.vacant() {
		d.setDelegating(false)
	}
}

package differential

import (
	"fmt"
	"math"
	"slices"
	"time"

	"github.com/capbus/gocap/storage"
)

func (w *twins) claim(m *twin) {
	recs := w.some(m, 4, 85)
	w.both(fmt.Sprintf("claim %v by %s", w.rows(recs, nil), w.name(m)), func(i int) string {
		claimed, err := m.on[i].Claim(w.ctx, recs...)
		return w.rows(w.byID(claimed), err)
	})
}

// outcome: of the rows of one call, only one gets a due time near by, so that their
// order is the same in both.
func (w *twins) outcome(r *storage.Record, near *bool) storage.Outcome {
	o := storage.Outcome{
		ID: r.ID, Kind: storage.Succeed + storage.OutcomeKind(w.rng.IntN(6)), Attempt: w.rng.IntN(4), After: time.Hour, //nolint:gosec // below 6
		Callback: !*near && w.chance(50), Claimed: w.chance(50), Error: oneOf(w, "", "boom", "bang"),
	}
	if r.Final && w.chance(70) {
		o.Kind = storage.CallbackDone
	}
	switch {
	case o.Kind == storage.Succeed || o.Kind == storage.Fail:
		o.After = oneOf(w, time.Hour, 0, -1)
		if o.Kind == storage.Fail {
			o.After = max(0, o.After)
		}
	case (o.Kind == storage.Retry || o.Kind == storage.Postpone) && !*near && w.chance(60):
		*near, o.After = true, oneOf(w, 0, time.Millisecond)
	}
	*near = *near || o.Callback && o.Kind == storage.Fail
	return o
}

func (w *twins) settle(m *twin) {
	var near bool
	recs := w.some(m, 5, 85)
	outcomes := make([]storage.Outcome, len(recs))
	for i, r := range recs {
		outcomes[i] = w.outcome(r, &near)
	}
	w.both(fmt.Sprintf("settle %v by %s: %+v", w.rows(recs, nil), w.name(m), outcomes), func(i int) string {
		lost, err := m.on[i].Settle(w.ctx, outcomes...)
		text := fmt.Sprint(err)
		for _, id := range lost {
			text += fmt.Sprintf(" %d", w.ids[id])
		}
		return text
	})
}

// handle settles as the end of a handler's transaction.
func (w *twins) handle() {
	m := w.member(storage.Inbox)
	recs := w.some(m, 1, 85)
	if len(recs) == 0 {
		return
	}
	var near bool
	o := w.outcome(recs[0], &near)
	id := w.id()
	w.both(fmt.Sprintf("handle %s by %s: %+v", w.row(recs[0]), w.name(m), o), func(i int) string {
		tx, err := w.stores[i].Begin(w.ctx)
		if err != nil {
			return err.Error()
		}
		if err := tx.Append(w.ctx, &storage.Record{ID: id, Version: m.version, Topic: "t3"}); err != nil {
			return err.Error()
		}
		if err := tx.Settle(w.ctx, m.on[i], o); err != nil {
			return failure(err) + fmt.Sprint(tx.Rollback())
		}
		return fmt.Sprint(tx.Commit())
	})
}

func (w *twins) purge() {
	box, limit := oneOf(w, storage.Outbox, storage.Inbox), oneOf(w, 1, 2, math.MaxInt32)
	w.both("purge "+box.String(), func(i int) string {
		var counts []int
		for {
			n, err := w.stores[i].Purge(w.ctx, storage.Purge{Box: box, Version: w.versions[0], Limit: limit})
			if counts = append(counts, n); err != nil || n == 0 {
				return fmt.Sprint(counts, err)
			}
		}
	})
}

func (w *twins) operate() {
	action := oneOf(w, storage.Requeue, storage.Requeue, storage.Cancel, storage.Delete)
	box := oneOf(w, storage.Outbox, storage.Inbox)
	var recs []*storage.Record
	for range 4 {
		if r := w.pick(box, func(r *storage.Record) bool { return r.Final || r.Status != storage.Scheduled || w.chance(10) }); r != nil {
			recs = append(recs, r)
		}
	}
	f := storage.Filter{Box: box, IDs: idsOf(recs), Version: oneOf(w, "", w.versions[0])}
	w.both(fmt.Sprintf("%s %s", action, w.rows(recs, nil)), func(i int) string {
		done, err := w.stores[i].Change(w.ctx, action, f)
		list := make([]int, len(done))
		for i, id := range done {
			list[i] = w.ids[id]
		}
		slices.Sort(list)
		return fmt.Sprint(list, err)
	})
}

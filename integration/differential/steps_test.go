package differential

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/capbus/gocap/internal/message/ids"
	"github.com/capbus/gocap/storage"
)

type step struct {
	often int
	do    func()
}

func (w *twins) steps() []step {
	return []step{
		{6, func() { w.publish(w.member(storage.Outbox)) }},
		{8, func() { w.accept(w.member(storage.Inbox)) }},
		{4, w.due},
		{8, func() { w.takeOver(w.anyMember()) }},
		{2, w.takeSome},
		{4, func() { w.claim(w.anyMember()) }},
		{12, func() { w.settle(w.anyMember()) }},
		{4, w.split},
		{2, w.unmatched},
		{3, w.heads},
		{4, w.checkPending},
		{2, w.purge},
		{4, w.operate},
		{2, w.inspect},
		{2, w.list},
		{1, w.count},
		{2, w.handle},
		{2, w.come},
		{2, w.leave},
		{2, w.die},
	}
}

func oneOf[T any](w *twins, list ...T) T { return list[w.rng.IntN(len(list))] }

func (w *twins) chance(percent int) bool { return w.rng.IntN(100) < percent }

func (w *twins) id() storage.ID {
	id := storage.ID(ids.New())
	w.ids[id] = len(w.ids) + 1
	return id
}

// Members.

func (w *twins) join(box storage.Box, version string, lease time.Duration) *twin {
	m := &twin{box: box, version: version}
	name := fmt.Sprintf("m%d", len(w.members))
	w.both(fmt.Sprintf("join %s %s %s", name, box, version), func(i int) string {
		var err error
		if m.on[i], err = w.stores[i].Join(w.ctx, storage.Instance{Box: box, Version: version, Lease: lease}); err != nil {
			return err.Error()
		}
		w.names[m.on[i].Number()] = name
		return ""
	})
	w.members = append(w.members, m)
	return m
}

// member is one of the box, mostly one that has not left.
func (w *twins) member(box storage.Box) *twin {
	gone := w.chance(10)
	for {
		if m := oneOf(w, w.members...); m.box == box && (gone || !m.gone) {
			return m
		}
	}
}

func (w *twins) anyMember() *twin { return w.member(oneOf(w, storage.Outbox, storage.Inbox)) }

func (w *twins) name(m *twin) string { return w.names[m.on[0].Number()] }

func (w *twins) come() {
	w.join(oneOf(w, storage.Outbox, storage.Inbox), w.versions[w.rng.IntN(5)/4], time.Hour)
}

func (w *twins) leave() {
	m := w.anyMember()
	left := 0
	for _, other := range w.members {
		if other.box == m.box && !other.gone {
			left++
		}
	}
	if left > 1 {
		m.gone = true
		w.both("leave "+w.name(m), func(i int) string { return fmt.Sprint(m.on[i].Leave(w.ctx)) })
	}
	w.both("beat "+w.name(m), func(i int) string {
		if err := m.on[i].Beat(w.ctx); err != nil {
			return failure(err)
		}
		return ""
	})
}

// die lets a new member do this and that until its lease has run out.
func (w *twins) die() {
	begun := time.Now() // the lease in memory begins first
	m := w.join(oneOf(w, storage.Outbox, storage.Inbox), w.versions[0], w.lease)
	m.gone = true
	w.takeOver(m)
	if m.box == storage.Outbox {
		w.publish(m)
	} else {
		w.accept(m)
	}
	time.Sleep(gap)
	w.claim(m)
	w.settle(m)
	if time.Since(begun) > w.lease*3/4 {
		w.err = errSlow
	}
	if w.err != nil {
		return
	}
	time.Sleep(w.lease + gap)
	heir := w.join(m.box, w.versions[0], time.Hour)
	q := storage.Query{IDs: []storage.ID{{}}} // its poll declares the member dead
	w.both("take over nothing by "+w.name(heir), func(i int) string { return w.taken(heir.on[i], q) })
}

// New rows.

func (w *twins) publish(m *twin) {
	recs := make([]*storage.Record, 1+w.rng.IntN(3))
	for i := range recs {
		r := &storage.Record{ID: w.id(), GivenID: w.chance(50), Version: m.version, Topic: oneOf(w, "t.a", "T.a"), Headers: []byte("h"), Body: []byte("body")}
		switch w.rng.IntN(8) {
		case 0:
			r.Delay = time.Hour
		case 1:
			r.Delay = time.Millisecond
		case 2:
			r.DueAt = time.Now().Add(oneOf(w, -time.Hour, time.Hour))
		case 3, 4:
			r.Key = oneOf(w, "k", "K", "k\xff")
		}
		if old := w.some(m, 1, 85); len(old) > 0 && r.GivenID && w.chance(10) {
			r.ID = old[0].ID
		}
		recs[i] = r
	}
	owned, undone := w.chance(80), w.chance(10)
	w.both(fmt.Sprintf("publish %d rows of %s", len(recs), w.name(m)), func(i int) string {
		for _, r := range recs {
			if r.Owner = 0; owned {
				r.Owner = m.on[i].Number()
			}
		}
		tx, err := w.stores[i].Begin(w.ctx)
		if err != nil {
			return err.Error()
		}
		if err := tx.Append(w.ctx, recs...); err != nil {
			return failure(err) + fmt.Sprint(tx.Commit())
		}
		if undone {
			return fmt.Sprint(tx.Rollback())
		}
		return fmt.Sprint(tx.Commit())
	})
}

func (w *twins) accept(m *twin) {
	recs := make([]*storage.Record, 1+w.rng.IntN(4))
	for i := range recs {
		r := w.delivery(oneOf(w, "s", "S", "s ", ""))
		r.Group, r.MessageID = oneOf(w, "g", "g", "G"), strconv.Itoa(w.rng.IntN(200))
		if w.chance(10) {
			r.Fault, r.Subscriber, r.Key, r.FaultCallback = "bad", "", "", w.chance(50)
			r.FaultExpires = oneOf(w, time.Hour, time.Nanosecond)
		}
		recs[i] = r
	}
	inOrder(recs)
	w.both(fmt.Sprintf("accept %d rows by %s", len(recs), w.name(m)), func(i int) string {
		fresh, err := m.on[i].Accept(w.ctx, recs...)
		return w.rows(fresh, err)
	})
}

func (w *twins) delivery(subscriber string) *storage.Record {
	r := &storage.Record{ID: w.id(), Topic: oneOf(w, "t.a", "T.a"), Subscriber: subscriber, Headers: []byte("h"), Body: []byte("body")}
	if subscriber == "S" {
		r.Key = oneOf(w, "k", "K", "k\xff", "")
	}
	return r
}

// inOrder is that in which a database inserts the rows of one call. Within a group, those without a key come first.
func inOrder(recs []*storage.Record) {
	slices.SortStableFunc(recs, func(a, b *storage.Record) int {
		return cmp.Or(strings.Compare(a.Group, b.Group), strings.Compare(a.Key, b.Key), strings.Compare(a.Subscriber, b.Subscriber),
			strings.Compare(a.Topic, b.Topic), strings.Compare(a.MessageID, b.MessageID))
	})
}

func (w *twins) split() {
	m := w.member(storage.Inbox)
	row := w.pick(m.box, func(r *storage.Record) bool { return r.Subscriber == "" && !r.Final || w.chance(5) })
	if row == nil {
		return
	}
	var into []*storage.Record
	for _, s := range []string{"s", "S"}[:1+w.rng.IntN(2)] {
		r := w.delivery(s)
		r.Group, r.Topic, r.MessageID = row.Group, row.Topic, row.MessageID
		into = append(into, r)
	}
	inOrder(into)
	w.both(fmt.Sprintf("split %s by %s", w.row(row), w.name(m)), func(i int) string {
		fresh, err := m.on[i].Split(w.ctx, row, into...)
		return w.rows(fresh, err)
	})
}

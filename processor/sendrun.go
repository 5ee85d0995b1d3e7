package processor

import (
	"github.com/capbus/gocap/internal/engine"
	"github.com/capbus/gocap/transport"
)

// The first unsent row of a run stands for it in the dispatcher's queue. Its Note has the rows
// before it, which are recorded together when the run ends.
type confirmedRows []*engine.Row

// part is the rows of one run in a Send: its first ones, or only a single row.
type part struct {
	head   *engine.Row
	length int
}

// messages returns what to send for a batch. It fails the rows that cannot be read.
func (d *Dispatcher) messages(batch []*engine.Row) (parts []part, msgs []*transport.Message, bytes int64) {
	parts = make([]part, 0, len(batch))
	msgs = make([]*transport.Message, 0, len(batch))
	room, roomBytes := d.cfg.BatchSize-len(batch), d.congestion.batchBytes(batch[0].Topic)
	for _, r := range batch {
		roomBytes -= engine.Size(r.Record)
	}
	for _, r := range batch {
		m, err := message(r.Record)
		if err != nil {
			d.cutRun(r)
			d.recordFailure(r, d.cfg.Policy.Failed(r.Record, err.Error(), true, -1), err)
			continue
		}
		first := len(msgs)
		msgs = append(msgs, m)
		bytes += engine.Size(r.Record)
		for _, behind := range d.sendableBehind(r, m) {
			size := engine.Size(behind.Record)
			if behind.Topic != r.Topic || room <= 0 || size > roomBytes {
				break
			}
			if m, err = message(behind.Record); err != nil {
				break
			}
			msgs = append(msgs, m)
			bytes += size
			room--
			roomBytes -= size
		}
		parts = append(parts, part{r, len(msgs) - first})
	}
	return parts, msgs, bytes
}

// sendableBehind returns the rows that the transport takes in one Send with the first of a run, whose message is m.
func (d *Dispatcher) sendableBehind(head *engine.Row, m *transport.Message) []*engine.Row {
	if !d.pipelines || len(head.Behind) == 0 {
		return nil
	}
	if l, ok := transport.As[transport.KeyRunLimiter](d.cfg.Transport); ok {
		return head.Behind[:min(len(head.Behind), max(1, l.KeyRunLimit(m))-1)]
	}
	return head.Behind
}

// advance appends the first n rows of a run to sent. If no row is left, it appends the whole run
// to complete; otherwise rest stands for the run.
func advance(head *engine.Row, n int, sent, complete []*engine.Row) (_, _ []*engine.Row, rest *engine.Row) {
	if n == 0 {
		return sent, complete, head
	}
	confirmed, _ := head.Note.(confirmedRows)
	head.Note = nil
	if len(head.Behind) == 0 {
		return append(sent, head), append(append(complete, confirmed...), head), nil
	}
	rows := head.Run()
	sent = append(sent, rows[:n]...)
	confirmed = append(confirmed, rows[:n]...)
	if n == len(rows) {
		return sent, append(complete, confirmed...), nil
	}
	rows[n].Note = confirmed
	rows[n].Behind = rows[n+1:]
	return sent, complete, rows[n]
}

func (d *Dispatcher) continueRuns(heads []*engine.Row) {
	if len(heads) == 0 {
		return
	}
	d.queue.Together(func() {
		for _, r := range heads {
			d.queue.Add(r.Topic, r)
		}
	})
}

// cutRun ends the run that a row stands for: it records the rows before it, and releases those
// behind it.
func (d *Dispatcher) cutRun(r *engine.Row) {
	if confirmed, ok := r.Note.(confirmedRows); ok {
		r.Note = nil
		d.executor.Succeeded(d.cfg.KeepSent, confirmed...)
	}
	for _, behind := range r.Run()[1:] {
		d.executor.Release(behind)
	}
}

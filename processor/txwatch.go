package processor

import (
	"container/heap"
	"sync"
	"time"

	"github.com/capbus/gocap/internal/util/notify"
	"github.com/capbus/gocap/storage"
)

// Watch registers rows written in an open transaction. It does not block.
func (w *Waker) Watch(wr storage.Writer, x Written) {
	if n := endNotifier(wr); n != nil {
		w.listen(n, x)
		return
	}
	p, ok := storage.As[storage.EndProber](wr)
	if !ok {
		w.d.order.await(x.Keys, blindFor)
		w.scheduleFetch(x.lookup(), blindFirst, blindLast, blindFor)
		return
	}
	w.watch(p, x)
}

// endNotifier returns nil unless the transaction reports its end.
func endNotifier(w storage.Writer) storage.EndNotifier {
	if n, ok := storage.As[storage.EndNotifier](w); ok {
		return n
	}
	if l, ok := storage.As[storage.EndLearner](w); ok {
		return l.Notifier()
	}
	return nil
}

func (w *Waker) watch(p storage.EndProber, x Written) {
	key := txKey{p.TxKey(), x.Owner}
	w.mu.Lock()
	defer w.mu.Unlock()
	tx := w.open.byKey[key]
	if tx == nil {
		if w.closed || len(w.open.byKey) >= maxWatched {
			return
		}
		now := time.Now()
		tx = &openTx{prober: p, key: key, rows: lookup{owner: x.Owner}, since: now, next: now.Add(probeFirst)}
		w.open.add(tx)
		notify.Signal(w.wake)
	}
	tx.rows.add(x)
}

// probe starts goroutines that ask the due transactions whether they have ended.
// The question blocks while a transaction's rollback or commit waits for a running
// statement. So whenever the queue has not moved for a while, the number of
// goroutines is doubled. Run does not wait for them: a blocked one ends with the
// application's statement.
func (w *Waker) probe() {
	now := time.Now()
	w.mu.Lock()
	defer w.mu.Unlock()
	more := 0
	if len(w.open.queue) == 0 {
		more = 1
	} else if now.Sub(w.open.moved) >= probeFirst {
		more = w.probers
	}
	w.open.queue = append(w.open.queue, w.open.due(now)...)
	for range min(more, len(w.open.queue)) {
		w.probers++
		w.open.moved = now
		go w.probeQueued()
	}
}

func (w *Waker) probeQueued() {
	defer notify.Signal(w.wake)
	for tx := w.nextToProbe(); tx != nil; tx = w.nextToProbe() {
		ended := tx.prober.Ended()
		w.mu.Lock()
		if ended {
			delete(w.open.byKey, tx.key)
		} else if !w.closed {
			now := time.Now()
			tx.next = now.Add(tx.wait(now))
			w.open.add(tx)
		}
		w.mu.Unlock()
		if ended {
			w.scheduleFetch(tx.rows, fetchFirst, fetchLast, fetchFor)
		}
	}
}

// nextToProbe returns nil when the calling goroutine is no longer needed.
func (w *Waker) nextToProbe() *openTx {
	w.mu.Lock()
	defer w.mu.Unlock()
	if len(w.open.queue) == 0 {
		w.open.queue = nil
		w.probers--
		return nil
	}
	tx := w.open.queue[0]
	w.open.queue = w.open.queue[1:]
	w.open.moved = time.Now()
	if len(w.open.queue) == 0 {
		notify.Signal(w.wake) // schedules those probed so far, in case this one blocks
	}
	return tx
}

// notifiedTx is a transaction that announces its end.
type notifiedTx struct {
	mu   sync.Mutex
	rows lookup
	over bool
}

// notifiedKey locates a notifiedTx in the transaction's values.
type notifiedKey struct {
	w     *Waker
	owner int64
}

// listen registers one callback per transaction. The state lives in the transaction,
// because one with a lost connection may never call back.
func (w *Waker) listen(n storage.EndNotifier, x Written) {
	v, known := n.TxValues().LoadOrStore(notifiedKey{w, x.Owner}, &notifiedTx{rows: lookup{owner: x.Owner}})
	h, _ := v.(*notifiedTx)
	h.mu.Lock()
	over := h.over
	if !over {
		h.rows.add(x)
	}
	h.mu.Unlock()
	switch {
	case over: // it ended during this publish
		n.OnEnd(func(committed bool) {
			if committed {
				w.Committed(x)
			}
		})
	case !known:
		n.OnEnd(func(committed bool) { w.txEnded(h, committed) })
	}
}

func (w *Waker) txEnded(h *notifiedTx, committed bool) {
	h.mu.Lock()
	rows := h.rows
	h.rows = lookup{}
	h.over = true
	h.mu.Unlock()
	if committed {
		w.scheduleFetch(rows, fetchFirst, fetchLast, fetchFor)
	}
}

// openTx is a transaction that has not ended, as far as we know.
type openTx struct {
	prober storage.EndProber
	key    txKey
	rows   lookup
	since  time.Time
	next   time.Time // when to probe
}

// txKey identifies a transaction and the owner ID of its rows.
type txKey struct {
	tx    any
	owner int64
}

// wait returns the time until the next probe. It grows with the transaction's age, so
// that thousands of them stay cheap.
func (tx *openTx) wait(now time.Time) time.Duration {
	return min(max(now.Sub(tx.since)/50, probeFirst), probeLast)
}

// openTxs are the transactions to probe, the next one first. Those that are
// being probed are only in byKey.
type openTxs struct {
	byKey map[txKey]*openTx
	order txHeap
	queue []*openTx // due, and waiting for a goroutine to probe them
	moved time.Time // when the queue last advanced
}

func (o *openTxs) add(tx *openTx) {
	o.byKey[tx.key] = tx
	heap.Push(&o.order, tx)
}

// due takes those off whose time has come.
func (o *openTxs) due(now time.Time) []*openTx {
	var txs []*openTx
	for len(o.order) > 0 && !o.order[0].next.After(now) {
		txs = append(txs, heap.Pop(&o.order).(*openTx))
	}
	return txs
}

type txHeap []*openTx

func (h txHeap) Len() int           { return len(h) }
func (h txHeap) Less(i, j int) bool { return h[i].next.Before(h[j].next) }
func (h txHeap) Swap(i, j int)      { h[i], h[j] = h[j], h[i] }
func (h *txHeap) Push(x any)        { *h = append(*h, x.(*openTx)) }

func (h *txHeap) Pop() any {
	old := *h
	n := len(old) - 1
	tx := old[n]
	old[n] = nil
	*h = old[:n]
	return tx
}

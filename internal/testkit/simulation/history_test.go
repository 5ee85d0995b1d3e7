package simulation

import (
	"context"
	"slices"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/transport"
)

// never is the end of what has not ended.
const never = 1000 * time.Hour

// period includes both of its ends, because the order within an instant is not defined.
type period struct{ start, end time.Duration }

func (p period) overlaps(q period) bool        { return p.start <= q.end && q.start <= p.end }
func (p period) contains(t time.Duration) bool { return p.start <= t && t <= p.end }

type disturbanceKind int

const (
	crash disturbanceKind = iota
	restart
	databaseOutage
	failingCalls
	brokerOutage
	pause
	missingSubscription
)

// disturbance is a time in which work may be delayed.
type disturbance struct {
	period

	kind disturbanceKind
}

// interruption is a time in which an instance may lose its work in flight: a kill, a database
// outage, or a Stop that has returned an error.
type interruption struct {
	period

	instance int
}

// history is what has happened in a run.
type history struct {
	deliveries []*delivery               // constant
	byKey      map[deliveryKey]*delivery // constant
	byID       map[string]*message       // constant

	publications  []publication // by message number
	rows          map[storage.ID]*storage.Record
	calls         map[*subscription][]*call
	visits        map[*subscription][]*visit
	outcomes      map[*subscription][]outcome
	disturbances  []*disturbance
	lives         []*process          // those that have started
	timerUpdates  []*timerUpdate      // in the order of their locks
	firedTimers   []transport.Message // A negative retention deletes their rows.
	sentTicks     []string            // their scheduled times, for the same reason
	workersChange workersChange
	endless       endlessJob
	postponing    bool // failure callbacks are postponed
	ticksPaused   time.Duration
	interruptions []interruption
	processedKeys map[string]bool // of txTracker
}

// publication is the history of a message up to the inbox.
type publication struct {
	expires     time.Duration // 0 without a lifetime
	replayedFor []string      // groups

	committed, cancelled bool
	due                  time.Duration
	republished          time.Duration // 0 unless its id was published again
	sends                []time.Duration
	firstSent            *transport.Message
	unmatched            bool // an instance without its subscription has received it
}

type deliveryKey struct {
	sub *subscription
	msg *message
}

// delivery is the history of one message in one subscription.
type delivery struct {
	expired bool

	deliveryKey

	index       int
	predecessor *delivery // in the order of its key, if the subscription keeps one; it may be a sibling's

	rowIDs         []storage.ID // All but one were dropped as duplicates.
	entries        []*entry
	visits         []*visit
	commits        []time.Duration // of the handler's writes
	results        map[string]bool // the ids of its messages on resultTopic
	auditRows      int
	callbacks      int
	withdrawals    []period        // the calls of GiveUp and Erase
	requeues       []time.Duration // by an operator, or by a new publication
	reruns         int             // those by a new publication
	superseded     *storage.Row    // the failed row that a new publication should replace
	brokerFailures int
	receipts       int // without an inbox
	parked         bool
}

// hasOwnRow reports whether exactly one inbox row belongs to d.
func (d *delivery) hasOwnRow() bool { return !d.sub.brokerRetry && !d.sub.inSaga() }

// call is one call of a handler.
type call struct {
	period

	process       *process
	entries       []*entry
	completed     bool // it has returned nil or BatchErrors
	namedFailures bool
	atDeadline    bool // its work has used up the timeout
}

// entry is a message in a call.
type entry struct {
	*delivery

	call      *call
	attempt   int
	ordinal   int // among the calls with this message, from 1
	succeeded bool
	overtook  *delivery // an earlier message of its key that had not finished
}

// visit is one passage of a message through the middleware. It need not reach the handler.
type visit struct {
	period

	process *process
	failed  bool
}

// outcome is an outcome that was stored outside the inbox transaction.
type outcome struct {
	storage.Outcome

	at      time.Duration
	process *process
}

func newHistory(sc *scenario) history {
	h := history{
		byKey: map[deliveryKey]*delivery{}, byID: map[string]*message{}, publications: make([]publication, len(sc.messages)),
		rows: map[storage.ID]*storage.Record{}, processedKeys: map[string]bool{},
		calls: map[*subscription][]*call{}, visits: map[*subscription][]*visit{}, outcomes: map[*subscription][]outcome{},
	}
	latest := map[string]*message{} // by ordering key
	for _, b := range sc.bursts {
		for _, m := range b.messages {
			h.byID[m.id()] = m
			for _, s := range sc.subscribersOf(m) {
				d := &delivery{deliveryKey: deliveryKey{s, m}, index: len(h.deliveries), results: map[string]bool{}}
				if s.keepsOrder() {
					d.predecessor = h.deliveryBefore(sc, s, latest[m.key])
				}
				h.deliveries, h.byKey[d.deliveryKey] = append(h.deliveries, d), d
			}
			if m.key != "" && !b.rollsBack {
				latest[m.key] = m
			}
		}
	}
	return h
}

func (h *history) deliveryTo(s *subscription, m *message) *delivery {
	return h.byKey[deliveryKey{s, m}]
}

func (w *world) subscriptionNamed(name string) *subscription {
	for _, s := range w.subscriptions {
		if s.name == name || s.sharesOrder && (name == s.topic || name == s.topic+secondTopic) {
			return s
		}
	}
	return nil
}

// deliveryOf returns nil for a coordinator's message.
func (w *world) deliveryOf(info cap.Info) *delivery {
	return w.deliveryTo(w.subscriptionNamed(info.Subscriber), w.messageOf(info.Message))
}

// deliveryOfRow returns nil for an unmatched row and for the rows of a saga.
func (w *world) deliveryOfRow(r *storage.Record) *delivery {
	return w.deliveryTo(w.subscriptionNamed(r.Subscriber), w.byID[r.MessageID])
}

// rowOf reads the inbox row of d, or returns nil if it has none.
func (w *world) rowOf(ctx context.Context, d *delivery) *storage.Row {
	if len(d.rowIDs) > 0 {
		if rows := w.list(ctx, storage.Filter{Box: storage.Inbox, IDs: d.rowIDs}); len(rows) > 0 {
			return rows[0]
		}
	}
	return nil
}

func (w *world) list(ctx context.Context, f storage.Filter) (rows []*storage.Row) {
	for page := (storage.Page{Limit: storage.MaxPage, Oldest: true}); ; {
		listing, err := w.store.List(context.WithoutCancel(ctx), f, page)
		w.expectNoError("list rows", err)
		if rows, page.After = append(rows, listing.Rows...), listing.Next; page.After == 0 {
			return rows
		}
	}
}

// disturbed reports whether a disturbance of one of these kinds overlaps a period.
func (h *history) disturbed(during period, kinds ...disturbanceKind) bool {
	return slices.ContainsFunc(h.disturbances, func(d *disturbance) bool { return d.overlaps(during) && slices.Contains(kinds, d.kind) })
}

func (p *process) interrupted(during period) bool {
	return slices.ContainsFunc(p.interruptions, func(i interruption) bool { return i.instance == p.instance && i.overlaps(during) })
}

// callFailed reports whether an injected fault has hit one of these database methods.
func (p *process) callFailed(during period, methods ...string) bool {
	return slices.ContainsFunc(p.failedCalls, func(c failedCall) bool { return during.contains(c.at) && slices.Contains(methods, c.method) })
}

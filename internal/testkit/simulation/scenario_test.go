package simulation

import (
	"cmp"
	"fmt"
	"slices"
	"strings"
	"time"
)

const (
	// longestRetryWait bounds every retry interval, backoff and snooze that is drawn.
	longestRetryWait = 3 * time.Second
	unhandledAfter   = 2 * time.Minute
	stopTimeout      = 5 * time.Second
	pollInterval     = time.Second
	defaultGroup     = "main"
	defaultAttempts  = 50

	leastDefaultWorkers = 16
	defaultTimeout      = 30 * time.Minute // of a first attempt
)

// scenario is everything that a seed decides. It does not change during a run.
type scenario struct {
	settings

	seed          uint64
	lease         time.Duration
	latency       time.Duration // of a database call
	sendTime      time.Duration
	sagaTimeout   time.Duration // 0 without sagas
	tenants       []string      // "" stands for messages without a tenant
	middleware    []middleware  // of the bus
	subscriptions []*subscription
	audited       *subscription // Its group has an audit subscription. It may be nil.
	changes       bool          // That group also has a subscription that a release changes or removes.
	bursts        []burst
	messages      []*message // by number
	events        []event
	longStop      longStop
}

// settings holds the plain values of a scenario. Zero is the default of the option of that name.
type settings struct {
	instances         int
	durableBroker     bool // it confirms without waiting for the consumers
	tenantHeader      bool
	derivedIDs        bool // handlers publish in JoinTx, with WithDerivedID
	optionalResults   bool // nobody subscribes to the results and drafts, and Options.OptionalTopics allows that
	storageLock       bool
	workers           int
	consumerCount     int
	immediateRetries  int
	keyRun            int
	maxInFlightBytes  int
	maxInboxBacklog   int
	keepOnlyIDs       bool
	deletesSent       bool // SucceedMessageExpiredAfter is negative
	engineConnections int
	schedules         bool          // and timers
	catchUp           int           // of the schedule
	lifetime          time.Duration // of every third message
	longJobs          bool
	deadlocks         bool
	keyRetries        bool // the bus has the default waits
	killedStops       bool
	republishes       bool
	encrypts          bool
	fanout            bool // replies that are waited for, and broadcasts
}

type handlerKind string

const (
	plainHandler     handlerKind = "handler"
	batchHandler     handlerKind = "batch handler"
	replyHandler     handlerKind = "reply handler"
	sagaAction       handlerKind = "saga action"
	sagaCompensation handlerKind = "saga compensation"
	sagaCoordinator  handlerKind = "saga coordinator"
)

// subscription describes a subscription and the behavior of its handler.
type subscription struct {
	kind               handlerKind
	topic, group, name string
	work               time.Duration // of one call
	usesTx             bool
	beginsTx           bool // its handler is a wrapper like gormstore.Handle
	publishes          bool // a result, in the inbox transaction
	namesFailures      bool // with BatchErrors
	hasSiblings        bool // that share its keys
	options            []option
	middleware         []middleware // without that of the bus

	// The options set these fields.
	concurrency, globalConcurrency int
	rate                           int
	rateInterval                   time.Duration
	size                           int // the most messages of a batch or a shared transaction
	batchWait, timeout             time.Duration
	tenantConcurrency              int
	breaker                        bool
	partnerOutage                  period
	attempts                       int
	sharesOrder, sequential        bool
	latestOnly, unordered          bool
	ordered, holds, brokerRetry    bool
}

func (s *subscription) limited() bool  { return s.rate > 0 || s.globalConcurrency > 0 }
func (s *subscription) sharesTx() bool { return s.size > 1 && s.kind != batchHandler }
func (s *subscription) String() string { return s.group + "/" + s.name }

// keepsOrder includes the default order. All messages of a scenario have one publisher.
func (s *subscription) keepsOrder() bool {
	return s.ordered || !s.unordered && !s.brokerRetry && !s.inSaga()
}

// ordersKeys reports whether s has asked for an order, or has the default order and gets a key.
func (sc *scenario) ordersKeys(s *subscription) bool {
	return s.ordered || s.keepsOrder() && slices.ContainsFunc(sc.messages, func(m *message) bool { return m.topic == s.topic && m.key != "" })
}

func (s *subscription) inSaga() bool {
	return s.kind == sagaAction || s.kind == sagaCompensation || s.kind == sagaCoordinator
}

func drawScenario(seed uint64) *scenario {
	d := newDice(seed)
	sc := &scenario{
		seed:             seed,
		lease:            oneOf(d, 6*time.Second, 6*time.Second, 15*time.Second),
		latency:          oneOf(d, 0, 0, 200*time.Microsecond),
		sendTime:         oneOf(d, 0, time.Millisecond, 20*time.Millisecond),
		tenants:          oneOf(d, []string{""}, []string{"acme", "zeta"}, []string{"acme", "zeta", ""}),
		instances:        d.between(2, 3),
		durableBroker:    d.percent(70),
		optionalResults:  d.percent(30),
		tenantHeader:     d.percent(40),
		storageLock:      d.percent(8),
		workers:          oneOf(d, 1, 2, 4, 16),
		consumerCount:    oneOf(d, 0, 0, 2),
		immediateRetries: oneOf(d, 0, -1),
		keyRun:           oneOf(d, 0, 0, 8),
		maxInFlightBytes: oneOf(d, 0, 0, 64<<10),
		maxInboxBacklog:  oneOf(d, 0, 0, 0, 20),
	}
	if d.percent(30) {
		sc.middleware = sc.drawMiddleware(d, nil)
	}
	for i := range d.between(1, 3) {
		kind := oneOf(d, plainHandler, plainHandler, batchHandler, batchHandler, replyHandler)
		s := sc.drawSubscription(d, kind, fmt.Sprint("topic", i))
		if first := sc.subscriptions[0]; s != first && s.rate == 0 && s.name != s.topic && d.percent(40) {
			s.topic = first.topic
		} else {
			sc.drawMessages(d, s)
		}
	}
	sc.drawSiblings(d)
	if d.percent(15) {
		sc.drawSaga(d)
	}
	sc.drawEvents(d)
	sc.keepOnlyIDs, sc.engineConnections = d.percent(30), oneOf(d, 0, 0, 1, -1)
	sc.schedules = d.percent(30)
	if d.percent(12) {
		sc.drawLongJobs(d)
	}
	sc.lifetime = oneOf(d, 0, 0, 0, 0, 200*time.Millisecond, 3*time.Second)
	if d.percent(25) {
		sc.drawEncryption()
	}
	if d.percent(15) {
		sc.drawFanout(d)
	}
	sc.derivedIDs = d.percent(50)
	sc.drawSharedOrders(d)
	sc.drawLatestOnly(d)
	sc.drawSubscriptionPause(d)
	sc.drawWorkersChange(d)
	sc.drawDeadlocks(d)
	sc.drawRepublication(d)
	sc.drawLongStop(d)
	sc.drawCatchUp(d)
	if sc.workers == leastDefaultWorkers && d.percent(60) {
		sc.workers = 0
	}
	sc.deletesSent = d.percent(30)
	sc.drawKeyRetries(d)
	sc.drawKilledStops(d)
	sc.drawPostponedCallbacks(d)
	if sc.longJobs && d.percent(40) { // their quick messages show whether the instances share the work
		sc.storageLock = true
	}
	return sc
}

func (sc *scenario) drawSubscription(d dice, kind handlerKind, topic string) *subscription {
	return sc.completeSubscription(d, &subscription{kind: kind, topic: topic})
}

// completeSubscription draws the behavior and the options of s, and adds it to the scenario.
func (sc *scenario) completeSubscription(d dice, s *subscription) *subscription {
	kind := s.kind
	s.group = defaultGroup
	s.name = s.topic
	s.size = 1
	s.attempts = defaultAttempts
	s.work = oneOf(d, 0, 5*time.Millisecond, 50*time.Millisecond, 300*time.Millisecond)
	s.usesTx = s.inSaga() || d.percent(55)
	s.publishes = s.usesTx && (kind == plainHandler || kind == batchHandler) && d.percent(25)
	if kind == batchHandler {
		s.size, s.batchWait, s.namesFailures = 100, 10*time.Millisecond, d.percent(65)
	}
	sc.drawOptions(d, s)
	s.beginsTx = s.usesTx && (kind == plainHandler || kind == batchHandler) && d.percent(40)
	sc.subscriptions = append(sc.subscriptions, s)
	return s
}

// subscribersOf returns the subscriptions whose handlers may get m.
func (sc *scenario) subscribersOf(m *message) []*subscription {
	return filter(sc.subscriptions, func(s *subscription) bool {
		return s.topic == m.topic || m.startsSaga() && s.inSaga() && s.kind != sagaCoordinator
	})
}

// workersOf returns the most calls of a handler that one instance may run at once.
func (sc *scenario) workersOf(s *subscription) int {
	ofGroup := sc.defaultWorkers()
	for _, other := range sc.subscriptions {
		if other.group == s.group {
			ofGroup = max(ofGroup, other.concurrency)
		}
	}
	return cmp.Or(s.concurrency, s.globalConcurrency, ofGroup)
}

func (sc *scenario) String() string {
	var b strings.Builder
	fmt.Fprintf(&b, "  buses: %+v\n  lease %v, database latency %v, send time %v, saga timeout %v, tenants %q, middleware %v\n",
		sc.settings, sc.lease, sc.latency, sc.sendTime, sc.sagaTimeout, sc.tenants, sc.middleware)
	for _, s := range sc.subscriptions {
		fmt.Fprintf(&b, "  %v: %s of %s, work %v, usesTx %t, beginsTx %t, publishes %t, namesFailures %t, %v\n",
			s, s.kind, s.topic, s.work, s.usesTx, s.beginsTx, s.publishes, s.namesFailures, s.options)
	}
	for _, burst := range sc.bursts {
		fmt.Fprintf(&b, "  at %v: %v\n", burst.at, burst)
	}
	for _, e := range sc.events {
		fmt.Fprintf(&b, "  at %v: %s\n", e.at, e.text)
	}
	if sc.longStop.length > 0 {
		fmt.Fprintf(&b, "  at the end: kill all instances for %v; broker down for %v after that, or paused: %v\n", sc.longStop.length, sc.longStop.brokerDown, sc.longStop.paused)
	}
	return b.String()
}

func filter[T any](values []T, keep func(T) bool) (kept []T) {
	for _, v := range values {
		if keep(v) {
			kept = append(kept, v)
		}
	}
	return kept
}

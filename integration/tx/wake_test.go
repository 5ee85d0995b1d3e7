package tx

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"
	"time"

	"gorm.io/gorm"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/storage/pgxtx"
	"github.com/capbus/gocap/transport"
)

// sinkTransport accepts every message and records when.
type sinkTransport struct {
	mu      sync.Mutex
	count   map[string]int
	waiters map[string]chan time.Time
}

func (o *sinkTransport) Send(_ context.Context, msgs []*transport.Message) []error {
	now := time.Now()
	o.mu.Lock()
	defer o.mu.Unlock()
	for _, m := range msgs {
		first := o.waiter(m.Topic)
		if o.count[m.Topic]++; o.count[m.Topic] == 1 {
			first <- now
		}
	}
	return make([]error, len(msgs))
}

// waiter returns the channel that gets the time of a topic's first message.
func (o *sinkTransport) waiter(topic string) chan time.Time {
	if o.waiters == nil {
		o.count, o.waiters = map[string]int{}, map[string]chan time.Time{}
	}
	if o.waiters[topic] == nil {
		o.waiters[topic] = make(chan time.Time, 1)
	}
	return o.waiters[topic]
}

func (o *sinkTransport) wait(topic string) <-chan time.Time {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.waiter(topic)
}

func (o *sinkTransport) sent(topic string) int {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.count[topic]
}

func (*sinkTransport) Receive(ctx context.Context, _ transport.Source, _ func(context.Context, []transport.Delivery)) error {
	<-ctx.Done()
	return nil
}

func (*sinkTransport) Check(context.Context) error { return nil }

func (*sinkTransport) Traits() transport.Traits { return transport.Traits{Name: "outlet"} }

// wakeFlavours has one flavour for each way of detecting a commit: probing,
// notification and polling.
func (s *site) wakeFlavours(tb testing.TB) []*flavour {
	tb.Helper()
	list := []*flavour{gormFlavour("gorm", s.openGORM(tb, gorm.Config{}))}
	if s.pgx == nil {
		return list
	}
	traced := s.pgx.Copy()
	traced.Tracer = pgxtx.Tracer{}
	blind := pgxFlavour("pgx without Tracer", s.pgxPool(tb, s.pgx, committers))
	blind.poll = 50 * time.Millisecond
	return append(list, pgxFlavour("pgx with Tracer", s.pgxPool(tb, traced, committers)), blind)
}

// committers are how many transactions are open at once, where there may be.
const committers = 6

// lengths of transactions, and how many of each.
type lengths []struct {
	long time.Duration
	n    int
}

func (s *site) lengths() lengths {
	l := lengths{{0, 200}, {20 * time.Millisecond, 200}, {200 * time.Millisecond, 30}, {3 * time.Second, 1}}
	if s.singleWriter {
		l[2].n = 10
	}
	return l
}

// wakes commits n transactions that stay open for long, waits until each message is sent,
// and returns the times from commit to transport.
func (s *site) wakes(tb testing.TB, f *flavour, o *sinkTransport, n int, long time.Duration) (took []time.Duration) {
	tb.Helper()
	var mu sync.Mutex
	workers := committers
	if s.singleWriter {
		workers = 1
	}
	run := s.runs.Add(1)
	harness.Concurrently(n, workers, func(i int) {
		topic := fmt.Sprintf("wake.%d-%d", run, i)
		h, err := f.begin(tb.Context())
		if err == nil {
			err = s.bus.Publish(tb.Context(), h.tx, topic, harness.Order{ID: topic})
		}
		if err != nil {
			tb.Error(err)
			return
		}
		committing := time.Now().Add(long)
		time.Sleep(long)
		if err := h.commit(tb.Context()); err != nil {
			tb.Error(err)
		}
		at := time.Now()
		s.wakeIfSlow(committing)
		select {
		case arrived := <-o.wait(topic):
			mu.Lock()
			took = append(took, max(0, arrived.Sub(at)))
			mu.Unlock()
		case <-time.After(testwait.Timeout):
			tb.Errorf("%s is not sent within %s", topic, testwait.Timeout)
		}
	})
	return took
}

func percentile(sorted []time.Duration, p int) time.Duration {
	if len(sorted) == 0 {
		return 0
	}
	return sorted[(len(sorted)-1)*p/100]
}

// TestWakeUp: a commit sends its message without a poll, however long the transaction
// was open. BenchmarkWakeUp measures the delay.
func TestWakeUp(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	eachSite(t, databases(), func(t *testing.T, s *site) {
		t.Helper()
		o := &sinkTransport{}
		s.start(t, o)
		for _, f := range s.wakeFlavours(t) {
			for _, l := range s.lengths() {
				s.wakes(t, f, o, l.n, l.long)
			}
		}
	})
}

// BenchmarkWakeUp gives the time from the commit to the transport. Run it with
// -benchtime=1x.
func BenchmarkWakeUp(b *testing.B) {
	for _, db := range databases() {
		b.Run(db.name, func(b *testing.B) {
			s, o := db.make(b), &sinkTransport{}
			s.start(b, o)
			for _, f := range s.wakeFlavours(b) {
				for _, l := range s.lengths() {
					b.Run(fmt.Sprintf("%s/%s", f.name, l.long), func(b *testing.B) {
						var took []time.Duration
						for b.Loop() {
							took = append(took, s.wakes(b, f, o, l.n, l.long)...)
						}
						slices.Sort(took)
						for _, p := range []int{50, 99} {
							b.ReportMetric(float64(percentile(took, p).Microseconds())/1000, fmt.Sprintf("p%d-ms", p))
						}
					})
				}
			}
		})
	}
}

// TestManyMessagesInOneTransaction leave without a poll.
func TestManyMessagesInOneTransaction(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	eachSite(t, databases(), func(t *testing.T, s *site) {
		t.Helper()
		o := &sinkTransport{}
		s.start(t, o)
		for _, f := range s.wakeFlavours(t) {
			many := 2500
			if f.name == "pgx with Tracer" {
				many = 11_000 // more than the engine remembers, of anything
			}
			topic := fmt.Sprint("many.", s.runs.Add(1))
			s.publishMany(t, f, topic, many)
			testwait.WhileProgressing(t, f.name+": all are sent", func() int { return o.sent(topic) }, func() bool { return o.sent(topic) >= many })
		}
	})
}

// publishMany publishes so many messages in one transaction.
func (s *site) publishMany(t *testing.T, f *flavour, topic string, many int) {
	t.Helper()
	h, err := f.begin(t.Context())
	harness.Must(t, err)
	if f.poll > 0 { // polling lasts ten seconds from the publish
		harness.Must(t, s.bus.PublishMany(t.Context(), h.tx, slices.Repeat([]cap.Outgoing{{Topic: topic, Msg: harness.Order{ID: "1"}}}, many)...))
	} else {
		for range many {
			harness.Must(t, s.bus.Publish(t.Context(), h.tx, topic, harness.Order{ID: "1"}))
		}
	}
	committing := time.Now()
	harness.Must(t, h.commit(t.Context()))
	s.wakeIfSlow(committing)
}

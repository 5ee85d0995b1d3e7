package monitor

import (
	"context"
	"slices"
	"sync"
	"time"

	"github.com/capbus/gocap/internal/consumer"
	"github.com/capbus/gocap/internal/diag/ratelog"
	"github.com/capbus/gocap/internal/util/backoff"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/transport"
)

const (
	measureInterval = 30 * time.Second
	pausedInterval  = 5 * time.Second // replaces it for a paused group, whose backlog is in the broker
	measureTimeout  = 5 * time.Second // for one group
	measurePause    = time.Second     // before each round; it limits those that parked messages cause
	backlogValid    = 4 * measureInterval
)

// queueMeter asks the broker what it holds for each group. It has its own goroutine, so that a
// broker that hangs delays no report.
type queueMeter struct {
	consumer *consumer.Consumer
	log      *ratelog.Logger
	backlog  transport.BacklogCounter // may be nil
	parking  transport.Parking        // may be nil
	wake     chan struct{}

	mu     sync.Mutex
	depths map[string]operator.QueueDepth
	// recounts is how often this instance has changed a number of parked messages. It must then
	// report that, even if it has reported the same number before another instance changed it.
	recounts int
}

func newQueueMeter(t transport.Transport, c *consumer.Consumer, log *ratelog.Logger) *queueMeter {
	m := &queueMeter{consumer: c, log: log, wake: make(chan struct{}, 1), depths: map[string]operator.QueueDepth{}}
	m.backlog, _ = transport.As[transport.BacklogCounter](t)
	m.parking, _ = transport.As[transport.Parking](t)
	c.OnParked(m.recount)
	return m
}

// recount has the parked messages counted soon.
func (m *queueMeter) recount() {
	select {
	case m.wake <- struct{}{}:
	default:
	}
}

func (m *queueMeter) run(ctx context.Context) {
	groups, sources := m.consumer.Groups(), m.consumer.Sources()
	if len(groups) == 0 || m.backlog == nil && m.parking == nil {
		return
	}
	tick := time.NewTicker(measureInterval)
	defer tick.Stop()
	paused := time.NewTicker(pausedInterval)
	defer paused.Stop()
	for all := true; backoff.Sleep(ctx, measurePause); {
		for i, src := range sources {
			if (all || src.Retry != nil) && ctx.Err() == nil {
				m.log.Guard(ctx, "Backlog", func() { m.measure(ctx, groups[i], src, !all) })
			}
		}
		all = m.await(ctx, tick.C, paused.C)
	}
}

// await measures the paused groups until the next round, and reports whether that covers all groups.
func (m *queueMeter) await(ctx context.Context, tick, paused <-chan time.Time) (all bool) {
	for {
		select {
		case <-tick:
			return true
		case <-m.wake:
			return false
		case <-ctx.Done():
			return false
		case <-paused:
		}
		sources := m.consumer.Sources()
		for i, s := range m.consumer.States() {
			if !s.Paused.IsZero() && ctx.Err() == nil {
				m.log.Guard(ctx, "Backlog", func() { m.measure(ctx, s.Name, sources[i], false) })
			}
		}
	}
}

// measure keeps the last figures if parked messages cannot be counted, so that an outage hides no failure.
func (m *queueMeter) measure(ctx context.Context, group string, src transport.Source, recount bool) {
	ctx, cancel := context.WithTimeout(ctx, measureTimeout)
	defer cancel()
	d := operator.QueueDepth{Group: group, MeasuredAt: time.Now().UTC()}
	if m.parking != nil && src.Retry != nil {
		var err error
		if d.Parked, err = m.parking.CountParked(ctx, src.Group); err != nil {
			return
		}
	}
	if m.backlog != nil {
		if n, err := m.backlog.Backlog(ctx, src); err == nil {
			d.Backlog = &n
			m.consumer.SetBrokerBacklog(group, n)
		}
	}
	m.mu.Lock()
	defer m.mu.Unlock()
	m.depths[group] = d
	if recount {
		m.recounts++
	}
}

// latest returns the figures, in the order of the groups.
func (m *queueMeter) latest() (depths []operator.QueueDepth, recounts int) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, group := range m.consumer.Groups() {
		if d, ok := m.depths[group]; ok {
			if time.Since(d.MeasuredAt) > backlogValid {
				d.Backlog = nil
			}
			depths = append(depths, d)
		}
	}
	return depths, m.recounts
}

// sameDepths ignores when the figures were measured.
func sameDepths(a, b []operator.QueueDepth) bool {
	return slices.EqualFunc(a, b, func(x, y operator.QueueDepth) bool {
		return x.Group == y.Group && x.Parked == y.Parked && (x.Backlog == nil) == (y.Backlog == nil) && (x.Backlog == nil || *x.Backlog == *y.Backlog)
	})
}

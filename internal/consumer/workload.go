package consumer

import (
	"sync"
	"sync/atomic"
	"time"

	"github.com/capbus/gocap/internal/metadata"
	"github.com/capbus/gocap/storage"
)

// workMeter counts a subscription's metadata.Work, except the arrivals. It is safe for concurrent use.
type workMeter struct {
	succeeded, failed, failedAttempts, calls, callTime atomic.Int64
}

func (m *workMeter) attemptFailed(permanently bool) {
	m.failedAttempts.Add(1)
	if permanently {
		m.failed.Add(1)
	}
}

// Called implements attempt.Subscription.
func (rt *route) Called(calls int, took time.Duration) {
	rt.work.calls.Add(int64(calls))
	rt.work.callTime.Add(int64(took))
}

// arrivalMeter counts the stored rows, including those of subscriptions that only other instances have.
type arrivalMeter struct {
	mu   sync.Mutex
	rows map[queueKey]int64
}

func (m *arrivalMeter) add(recs []*storage.Record) {
	m.mu.Lock()
	defer m.mu.Unlock()
	if m.rows == nil {
		m.rows = map[queueKey]int64{}
	}
	for _, rec := range recs {
		if rec.Subscriber != "" && rec.Fault == "" { // the others join no subscription's backlog
			m.rows[queueKey{rec.Group, rec.Subscriber}]++
		}
	}
}

// TakeWorkload returns what the subscriptions have done since the last call.
func TakeWorkload(c *Consumer) metadata.Workload {
	l := metadata.Workload{}
	for key, rt := range c.queues {
		m := &rt.work
		l.Add(key.group, key.subscriber, metadata.Work{
			Succeeded: m.succeeded.Swap(0), Failed: m.failed.Swap(0), FailedAttempts: m.failedAttempts.Swap(0),
			Calls: m.calls.Swap(0), CallTime: time.Duration(m.callTime.Swap(0)),
		})
	}
	c.arrived.mu.Lock()
	defer c.arrived.mu.Unlock()
	for key, rows := range c.arrived.rows {
		l.Add(key.group, key.subscriber, metadata.Work{Arrived: rows})
	}
	clear(c.arrived.rows)
	return l
}

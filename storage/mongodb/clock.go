package mongodb

import (
	"context"
	"fmt"
	"sync"
	"time"

	"go.mongodb.org/mongo-driver/v2/bson"
)

const (
	// clockLife is how long a reading of the server's clock is extrapolated.
	clockLife = 5 * time.Second
	// A reading is repeated, up to clockSamples times, if its round trip exceeds promptReply.
	clockSamples = 3
	promptReply  = 2 * time.Millisecond
)

// clock estimates the primary's time, which an insert cannot ask for. The estimate is behind
// by at most the latency of the best reply.
type clock struct {
	mu     sync.Mutex
	server time.Time // the estimate at the moment local
	local  time.Time
}

// read reports false if the last reading is too old. It also asks the wall clock, because the
// monotonic one stops while the machine is suspended.
func (c *clock) read(at time.Time) (estimate time.Time, fresh bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	elapsed := at.Sub(c.local)
	return c.server.Add(elapsed), elapsed < clockLife && at.Round(0).Sub(c.local).Abs() < clockLife
}

// adjust takes a time that the server has read between sent and received. It moves the
// estimate only as far as that reading requires, so a slow reply does not set it back.
func (c *clock) adjust(server, sent, received time.Time) {
	c.mu.Lock()
	defer c.mu.Unlock()
	estimate := c.server.Add(received.Sub(c.local))
	latest := server.Add(received.Sub(sent) + time.Millisecond) // the server truncates
	if c.local.IsZero() || estimate.Before(server) || estimate.After(latest) {
		estimate = server
	}
	c.server = estimate
	c.local = received
}

// now returns the database's time, usually without I/O.
func (s *Store) now(ctx context.Context) (bson.DateTime, error) {
	if estimate, fresh := s.clock.read(time.Now()); fresh {
		return bson.NewDateTimeFromTime(estimate), nil
	}
	return s.readClock(ctx)
}

func (s *Store) readClock(ctx context.Context) (bson.DateTime, error) {
	for range clockSamples {
		sent := time.Now()
		var reply struct {
			LocalTime time.Time `bson:"localTime"`
		}
		if err := s.admin(ctx, "hello", 1, &reply); err != nil {
			return 0, fmt.Errorf("read the server's clock: %w", err)
		}
		received := time.Now()
		s.clock.adjust(reply.LocalTime, sent, received)
		if received.Sub(sent) <= promptReply {
			break
		}
	}
	estimate, _ := s.clock.read(time.Now())
	return bson.NewDateTimeFromTime(estimate), nil
}

// millis rounds up to the precision of a BSON date.
func millis(d time.Duration) int64 {
	if d%time.Millisecond > 0 {
		return d.Milliseconds() + 1
	}
	return d.Milliseconds()
}

func after(t bson.DateTime, d time.Duration) bson.DateTime { return t + bson.DateTime(millis(d)) }

// between saturates instead of overflowing.
func between(from, to bson.DateTime) time.Duration { return to.Time().Sub(from.Time()) }

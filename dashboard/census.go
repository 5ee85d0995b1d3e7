package dashboard

import (
	"context"
	"errors"
	"log/slog"
	"sync"
	"time"

	"github.com/capbus/gocap/operator"
)

const (
	// censusTimeout bounds a count, and censusWait is how long after its start pages wait for it.
	censusTimeout, censusWait = 30 * time.Second, 150 * time.Millisecond
	// changeWait replaces censusWait for the request that finds a change.
	changeWait = time.Second
	// After a count, none starts for restFactor times its duration.
	restFactor      = 20
	refreshInterval = 5 * time.Second
	// minLargeRest is the least rest after many messages, so that further viewers add no counts.
	minLargeRest = refreshInterval
	// staleAfter is how long after its rest a count is still shown while the next one runs.
	staleAfter = time.Minute
)

// sharedCensus is the exact count of a service for all viewers. Only their requests renew it.
type sharedCensus struct {
	mu        sync.Mutex
	latest    *operator.Census     // nil after a failure
	parked    map[string]int       // by group, as of latest
	blocked   operator.BlockedKeys // as of latest
	begun     time.Time
	restUntil time.Time
	change    time.Time     // the newest lastChange that a request has seen
	outdated  bool          // no count has begun since
	running   chan struct{} // closed when the count ends; nil between counts
}

// counting describes the counts on a page.
type counting struct {
	CountedAt time.Time // zero if the page has counted for itself, with lower bounds
	Counting  bool      // exact counts are about to replace those bounds
}

func (c *counting) include(other counting) {
	c.Counting = c.Counting || other.Counting
	if c.CountedAt.IsZero() || !other.CountedAt.IsZero() && other.CountedAt.Before(c.CountedAt) {
		c.CountedAt = other.CountedAt
	}
}

// census returns the latest count of a service, or nil if there is none yet. With the parameter
// "exact", it waits for a count that is running.
func (d *Dashboard) census(ctx context.Context, r *request, s *service) (*operator.Census, counting) {
	wait := censusWait
	if r.Form.Has("exact") {
		wait = censusTimeout
	}
	d.awaitCensus(ctx, s, 0, wait)
	c := &s.census
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.latest == nil {
		return nil, counting{Counting: c.running != nil || c.outdated}
	}
	return c.latest, counting{CountedAt: c.latest.At}
}

// awaitCensus renews the count, and waits until it has ended or has run for the given time.
func (d *Dashboard) awaitCensus(ctx context.Context, s *service, minAge, wait time.Duration) {
	if s.census.noteChange(s.lastChange(ctx)) {
		wait = max(wait, changeWait)
	}
	running, begun := d.renewCensus(ctx, s, minAge)
	if running == nil {
		return
	}
	select {
	case <-running:
	case <-time.After(wait - time.Since(begun)):
	case <-ctx.Done():
	}
}

// noteChange discards the counts from before a change, and reports whether there were any.
func (c *sharedCensus) noteChange(change time.Time) (discarded bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if !change.After(c.change) {
		return false
	}
	discarded = c.latest != nil
	c.change = change
	c.latest = nil
	c.outdated = true
	return discarded
}

// lastChange returns when an operator last finished a change, in whichever process. It is zero
// if the audit log cannot tell, and counts are then renewed only after their rest.
func (s *service) lastChange(ctx context.Context) (last time.Time) {
	const recentEntries = 10
	entries, _ := s.op.Audit(ctx, "", recentEntries)
	for _, e := range entries {
		if e.Finished && e.Result.Done > 0 && e.UpdatedAt.After(last) {
			last = e.UpdatedAt
		}
	}
	return last
}

// renewCensus starts a count if the last one precedes a change, or has rested and reached minAge. It returns the one that is running.
func (d *Dashboard) renewCensus(ctx context.Context, s *service, minAge time.Duration) (running <-chan struct{}, begun time.Time) {
	c := &s.census
	c.mu.Lock()
	defer c.mu.Unlock()
	recent := time.Now().Before(c.restUntil) || time.Since(c.begun) < minAge
	if c.running != nil || recent && !c.outdated {
		return c.running, c.begun
	}
	if c.isStale() {
		c.latest = nil
	}
	if err := d.jobs.start(ctx, func(ctx context.Context) { c.finish(d.count(ctx, s)) }); err == nil {
		c.running = make(chan struct{})
		c.begun = time.Now()
		c.outdated = false
	}
	return c.running, c.begun
}

// isStale needs the mutex.
func (c *sharedCensus) isStale() bool { return time.Since(c.restUntil) > staleAfter }

func (d *Dashboard) count(ctx context.Context, s *service) (census *operator.Census, parked map[string]int, blocked operator.BlockedKeys) {
	ctx, cancel := context.WithTimeout(ctx, censusTimeout)
	defer cancel()
	err := s.op.Watch(ctx, func(ctx context.Context) (err error) {
		parked, _ = s.op.ParkedCounts(ctx) // the pages that list them report an error
		if census, err = s.op.Census(ctx); err != nil || census.Total() == 0 {
			return err
		}
		if blocked, err = s.op.BlockedKeys(ctx); err != nil {
			blocked.Partial = true
		}
		return err
	})
	if err != nil && !errors.Is(err, context.Canceled) {
		d.cfg.Logger.LogAttrs(ctx, slog.LevelWarn, "counting all messages failed; the dashboard shows lower bounds", slog.String("service", s.Name), slog.Any("err", err))
	}
	return census, parked, blocked
}

func (c *sharedCensus) finish(census *operator.Census, parked map[string]int, blocked operator.BlockedKeys) {
	c.mu.Lock()
	defer c.mu.Unlock()
	rest := restFactor * time.Since(c.begun)
	if census == nil || census.Total() > operator.MaxGrouped {
		rest = max(rest, minLargeRest)
	}
	if !c.outdated {
		c.latest = census
		c.parked = parked
		c.blocked = blocked
	}
	c.restUntil = time.Now().Add(rest)
	close(c.running)
	c.running = nil
}

// blockedKeys returns those of the latest count.
func (c *sharedCensus) blockedKeys() operator.BlockedKeys {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.latest == nil {
		return operator.BlockedKeys{}
	}
	return c.blocked
}

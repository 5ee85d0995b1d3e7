package limit

import (
	"context"
	"crypto/rand"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/capbus/gocap/internal/util/backoff"
	"github.com/capbus/gocap/storage"
)

const (
	// pace is the least time between two contacts, and tick the usual one while there is work.
	pace, tick = 20 * time.Millisecond, 100 * time.Millisecond
	// turnTicks is how long an instance keeps a permit that another one wants too. Handing it
	// over leaves it unused for up to two ticks.
	turnTicks = 100
	// pageSize is the number of claims in one read.
	pageSize = 1000
)

// claimer keeps this instance's claim in the store. It writes the claim first, and then reads
// those of the others. Of two instances that raise their claims at once, at least one therefore
// sees both, so no lock or transaction is needed.
type claimer struct {
	*Limiter

	own     claim     // as it is stored, if written is set
	written time.Time // before the last write; zero if nothing is stored
	prefix  string    // of the names of all its claims
	failed  bool      // the last round, which may have left an earlier claim in the store
	others  []claim
	turned  time.Time // when own.Turn was set
}

// Run claims permits while they are needed. When done is closed it gives them back, unless ctx
// has ended.
func (l *Limiter) Run(ctx context.Context, done <-chan struct{}) {
	c := &claimer{Limiter: l, prefix: rand.Text()}
	c.rename()
	retry := backoff.Backoff{Min: tick, Max: time.Second}
	var next <-chan time.Time
	for wake := l.wake; ; {
		select {
		case <-wake:
		case <-next:
		case <-done:
			if err := c.leave(ctx); err != nil {
				l.cfg.Report(ctx, err, 0)
			}
			return
		case <-ctx.Done():
			return
		}
		wait, wakeable, err := c.round(ctx)
		if c.failed = err != nil; c.failed {
			wait = retry.Next()
			wakeable = false
		} else {
			retry.Reset()
		}
		l.cfg.Report(ctx, err, wait)
		next = nil
		wake = nil
		if wait > 0 {
			next = time.After(wait)
		}
		if wakeable {
			wake = l.wake
			select {
			case <-done:
			case <-time.After(pace):
			}
		}
	}
}

// round updates the claim. It returns the wait until the next round, 0 if there is no claim, and
// whether a new waiter could get a permit sooner.
func (c *claimer) round(ctx context.Context) (wait time.Duration, wakeable bool, err error) {
	ctx, cancel := context.WithTimeout(ctx, c.cfg.Lease/3)
	defer cancel()
	plan, target, busy := c.plan()
	if plan.Wanted == 0 {
		c.own = claim{}
		c.others = nil
		c.rename()
		if c.failed {
			_, err = c.read(ctx)
			return 0, true, err
		}
		return 0, true, c.cfg.Store.DeleteEntry(ctx, c.kind(), plan.name)
	}
	if plan != c.own || time.Since(c.written) >= c.cfg.Lease/3 {
		if err := c.write(ctx, plan); err != nil {
			return 0, false, err
		}
	}
	if c.others, err = c.read(ctx); err != nil {
		return 0, false, err
	}
	allowed := min(target, c.cfg.N-held(c.others))
	c.allow(ctx, allowed, c.written.Add(c.cfg.Lease))
	due, scarce := c.target(c.own)
	switch {
	case due != target:
		wait = pace
	case busy:
		wait = c.tick()
	default: // others may need the starts that cease to count
		wait = min(max(c.tick(), c.nextExpiry()), c.cfg.Lease/3)
	}
	return wait, !scarce || !busy, nil
}

func (c *claimer) tick() time.Duration { return min(max(tick, c.cfg.Interval/50), c.cfg.Lease/3) }

// nextExpiry returns how long the oldest start still counts.
func (c *claimer) nextExpiry() time.Duration {
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.starts) == 0 {
		return 0
	}
	return time.Until(c.starts[0].Add(c.cfg.window()))
}

// target returns what this instance should be allowed, and whether any instance lacks permits.
// Of those that nobody wants it takes some, so that a start need not wait for a round.
func (c *claimer) target(own claim) (n int, scarce bool) {
	share, spare := fairShare(c.cfg.N, own, c.others)
	extra := spare / (2 * (len(c.others) + 1))
	if c.cfg.Interval > 0 { // after a crash, they would stay unused for the interval
		extra = min(extra, int(float64(c.cfg.N)*float64(4*tick)/float64(c.cfg.Interval)))
	}
	return max(0, min(share+extra, c.cfg.N-held(c.others))), spare == 0
}

// plan returns the next claim, and at once stops allowing more than its target.
func (c *claimer) plan() (plan claim, target int, busy bool) {
	queued := c.cfg.Queued()
	c.mu.Lock()
	defer c.mu.Unlock()
	used := c.used(time.Now())
	plan = c.own
	busy = len(c.waiters)+c.wanted+c.running+c.pending > 0
	plan.Wanted = max(c.wanted, used+len(c.waiters), len(c.starts)+c.pending)
	c.wanted = c.running
	if len(c.waiters) > 0 && c.cfg.Interval > 0 {
		plan.Wanted += queued
	}
	if plan.Wanted = min(plan.Wanted, c.cfg.N); plan.Wanted == 0 {
		c.allowed = 0
		return plan, 0, false
	}
	target, scarce := c.target(plan)
	if len(c.others) > 0 && (plan.Turn == 0 || scarce && c.started && time.Since(c.turned) >= turnTicks*c.tick()) {
		plan.Turn = lastTurn(c.others) + 1
		c.turned = time.Now()
		c.started = false
		target, _ = c.target(plan)
	}
	plan.Held = max(target, used)
	c.allowed = min(c.allowed, target)
	return plan, target, busy
}

func (c *claimer) write(ctx context.Context, plan claim) error {
	begun, ttl := time.Now(), c.cfg.Lease
	if plan.Held > 0 { // an instance that is killed while it only waits must not keep its turn
		ttl += c.cfg.window()
	}
	if err := c.put(ctx, plan, ttl); err != nil {
		c.rename()
		return err
	}
	c.own = plan
	c.written = begun
	return nil
}

// rename begins a new claim, which a late write or deletion of an earlier one cannot change.
func (c *claimer) rename() {
	c.own.name = c.prefix + rand.Text()
	c.written = time.Time{}
}

// leave keeps a claim only for the starts that still count, in parts that expire with them.
func (c *claimer) leave(ctx context.Context) error {
	const parts = 10
	if c.written.IsZero() && !c.failed {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, c.cfg.Lease/3)
	defer cancel()
	c.mu.Lock()
	c.expire(time.Now())
	starts := c.starts
	c.mu.Unlock()
	for part := range slices.Chunk(starts, len(starts)/parts+1) {
		left := time.Until(part[len(part)-1].Add(c.cfg.window()))
		if err := c.put(ctx, claim{name: rand.Text(), Held: len(part), Wanted: len(part)}, max(left, time.Millisecond)); err != nil {
			return err
		}
	}
	if c.failed {
		c.rename()
		_, err := c.read(ctx)
		return err
	}
	return c.cfg.Store.DeleteEntry(ctx, c.kind(), c.own.name)
}

// kind names the entries of the limit, in the 20 bytes that the store allows.
func (l *Limiter) kind() string {
	sum := sha256.Sum256([]byte(strconv.FormatBool(l.cfg.Interval > 0) + l.cfg.Name))
	return fmt.Sprintf("limit%x", sum[:7])
}

func (l *Limiter) put(ctx context.Context, c claim, ttl time.Duration) error {
	value, err := json.Marshal(c)
	return errors.Join(err, l.cfg.Store.PutEntry(ctx, storage.Entry{Kind: l.kind(), Name: c.name, Value: value}, ttl))
}

// read returns the claims of the others, and deletes the earlier ones of this instance. The
// current claim must cover what is in use.
func (c *claimer) read(ctx context.Context) (others []claim, err error) {
	all, err := c.claims(ctx)
	for _, found := range all {
		if !strings.HasPrefix(found.name, c.prefix) {
			others = append(others, found)
		} else if found.name != c.own.name && err == nil {
			err = c.cfg.Store.DeleteEntry(ctx, c.kind(), found.name)
		}
	}
	return others, err
}

func (l *Limiter) claims(ctx context.Context) ([]claim, error) {
	entries, err := l.cfg.Store.Entries(ctx, storage.EntryQuery{Kind: l.kind(), Limit: pageSize})
	if len(entries) == pageSize { // pages would not be one snapshot
		return nil, fmt.Errorf("%d or more instances claim permits", pageSize)
	}
	claims := make([]claim, len(entries))
	for i, e := range entries {
		claims[i].name = e.Name
		if json.Unmarshal(e.Value, &claims[i]) != nil || claims[i].Held < 0 || claims[i].Wanted < 0 {
			return nil, fmt.Errorf("the metadata entry %s of kind %s is damaged; delete it", e.Name, e.Kind)
		}
	}
	return claims, err
}

// Reached reports whether the instances together use or want the whole limit.
func (l *Limiter) Reached(ctx context.Context) bool {
	claims, err := l.claims(ctx)
	total := 0
	for _, c := range claims {
		total += max(c.Held, c.Wanted)
	}
	return err == nil && total >= l.cfg.N
}

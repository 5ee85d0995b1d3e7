package encryption

import (
	"context"
	"crypto/aes"
	"crypto/cipher"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/capbus/gocap/internal/diag/safeerr"
)

const (
	maxCached    = 20_000 // a tenant needs one entry for its current id, and one for each key
	fetchTimeout = 10 * time.Second
	// failureTime is how long a failure is cached, and outageTime how long it is reported.
	failureTime = time.Second
	outageTime  = 30 * time.Second
	// shortWait is the longest wait of a caller while the source hangs for any key.
	shortWait = time.Second
	// A key that is used in the last 1/refreshShare of its time is fetched again in the background.
	refreshShare = 3
)

// keyName without an id asks for the id of the tenant's current key.
type keyName struct{ tenant, id string }

type fetched struct {
	id      string
	aead    cipher.AEAD
	err     error
	expires time.Time
}

func (f fetched) isOutage() bool {
	return errors.Is(f.err, ErrUnavailable) && time.Since(f.expires) < outageTime
}

type cacheEntry struct {
	last     fetched
	fetching chan struct{} // nil unless a fetch is in flight
	refresh  time.Time     // from then on, a use of last starts a fetch
}

// update stores the result of a fetch. An outage does not replace a key that is still valid.
func (e *cacheEntry) update(f fetched, ttl time.Duration) {
	if f.isOutage() && e.last.err == nil && time.Now().Before(e.last.expires) {
		e.refresh = f.expires
		return
	}
	e.last = f
	e.refresh = f.expires.Add(-ttl / refreshShare)
}

// cache makes one call of the source at a time for each key.
type cache struct {
	source KeySource
	ttl    time.Duration

	mu      sync.Mutex
	entries map[keyName]*cacheEntry
	probe   *cacheEntry // it has failed before, and a caller waits for its fetch
	hung    time.Time   // when a fetch last failed after more than shortWait
}

func (c *cache) get(ctx context.Context, name keyName) fetched {
	c.mu.Lock()
	e := c.entry(name)
	last, hangs := e.last, time.Since(c.hung) < outageTime
	now := time.Now()
	valid := now.Before(last.expires)
	if e.fetching == nil && (!valid || last.err == nil && !now.Before(e.refresh)) {
		e.fetching = make(chan struct{})
		c.startFetch(name, e) //nolint:contextcheck // see there
	}
	if valid {
		c.mu.Unlock()
		return last
	}
	// Only one caller waits for any of the keys that have failed, so that a source that hangs does not occupy every worker.
	if errors.Is(last.err, ErrUnavailable) {
		if c.probe == nil {
			c.probe = e
		} else if last.isOutage() || hangs {
			c.mu.Unlock()
			return last
		}
	}
	done := e.fetching
	c.mu.Unlock()
	if hangs {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, shortWait)
		defer cancel()
	}
	select {
	case <-done:
	case <-ctx.Done():
		return fetched{err: fmt.Errorf("%w: %w", ErrUnavailable, context.Cause(ctx))}
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	return e.last
}

// entry evicts a random entry if the cache is full.
func (c *cache) entry(name keyName) *cacheEntry {
	if e := c.entries[name]; e != nil {
		return e
	}
	for other := range c.entries {
		if len(c.entries) < maxCached {
			break
		}
		delete(c.entries, other)
	}
	c.entries[name] = &cacheEntry{}
	return c.entries[name]
}

// startFetch gives the entry a result within fetchTimeout, even if the source ignores its context. The
// fetch outlives a caller whose deadline is shorter than the source needs, so that a retry finds the key.
func (c *cache) startFetch(name keyName, e *cacheEntry) {
	ctx, cancel := context.WithTimeout(context.Background(), fetchTimeout) //nolint:forbidigo // callers share it, and theirs may carry a transaction
	began, result := time.Now(), make(chan fetched, 1)
	last := e.last
	go func() {
		defer cancel()
		f := c.fetch(ctx, name)
		if f.err == nil && f.id != last.id && began.Before(last.expires) { // the old key stays current until the new one is at hand
			if key := c.get(ctx, keyName{name.tenant, f.id}); errors.Is(key.err, ErrUnavailable) {
				f.err = key.err
			}
		}
		result <- f
	}()
	context.AfterFunc(ctx, func() {
		f := fetched{err: ctx.Err()}
		if len(result) > 0 {
			f = <-result
		}
		f.expires = began.Add(c.ttl)
		if f.err != nil {
			f.expires = time.Now().Add(failureTime)
			if _, f.err = safeerr.Error(f.err); !errors.Is(f.err, ErrUnknownKey) && !errors.Is(f.err, ErrKeyDestroyed) {
				f.err = fmt.Errorf("%w: %w", ErrUnavailable, f.err)
			}
		}
		c.mu.Lock()
		defer c.mu.Unlock()
		if f.isOutage() && time.Since(began) > shortWait {
			c.hung = time.Now()
		}
		close(e.fetching)
		e.fetching = nil
		e.update(f, c.ttl)
		if c.probe == e {
			c.probe = nil
		}
	})
}

func (c *cache) fetch(ctx context.Context, name keyName) (f fetched) {
	defer func() {
		if p := recover(); p != nil {
			f.err = fmt.Errorf("panic: %v", p)
		}
	}()
	if name.id == "" {
		if f.id, f.err = c.source.CurrentKeyID(ctx, name.tenant); f.err == nil {
			f.err = checkKeyID(f.id)
		}
		return f
	}
	key, err := c.source.Key(ctx, name.tenant, name.id)
	if err != nil {
		return fetched{err: err}
	}
	f.aead, f.err = newAEAD(key)
	return f
}

func newAEAD(key []byte) (cipher.AEAD, error) {
	if err := checkKey(key); err != nil {
		return nil, err
	}
	block, err := aes.NewCipher(key)
	if err != nil {
		return nil, err
	}
	return cipher.NewGCMWithRandomNonce(block)
}

// outage returns the latest recent failure that no later fetch of the same key has ended.
func (c *cache) outage() (err error) {
	c.mu.Lock()
	defer c.mu.Unlock()
	var latest time.Time
	for name, e := range c.entries {
		if e.last.isOutage() && e.last.expires.After(latest) {
			latest = e.last.expires
			err = name.wrap(e.last.err)
		}
	}
	return err
}

func (n keyName) wrap(err error) error {
	key := "the current key"
	if n.id != "" {
		key = fmt.Sprintf("key %.100q", n.id)
	}
	if n.tenant != "" {
		key += fmt.Sprintf(" of tenant %.100q", n.tenant)
	}
	return fmt.Errorf("encryption: %s: %w", key, err)
}

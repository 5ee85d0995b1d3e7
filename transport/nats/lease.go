package nats

import (
	"context"
	"errors"
	"fmt"
	"strconv"
	"sync"
	"time"

	"github.com/capbus/gocap/transport/internal/broker"
)

// leasePoll is how often a standby receiver reads the lease.
const leasePoll = 500 * time.Millisecond

var errLeaseTaken = errors.New("another receiver has the lease")

// lease makes one receiver of an ordered group the active one.
type lease struct {
	*group

	id string

	mu       sync.Mutex
	revision uint64
	written  time.Time // when the last successful write began
	locked   bool
}

// acquire waits until it has the lease.
func (l *lease) acquire(ctx context.Context) error {
	for {
		if err := broker.Within(ctx, l.take); !errors.Is(err, errLeaseTaken) {
			return err
		}
		if err := broker.Sleep(ctx, leasePoll); err != nil {
			return err
		}
	}
}

// take takes the lease if it is free, or has expired by the server's clock.
func (l *lease) take(ctx context.Context) error {
	holder, e, err := load[string](ctx, l.bucket, keyLease+l.durable)
	if err != nil {
		return err
	}
	if holder != "" && holder != l.id {
		stream, err := l.js.Stream(ctx, l.cfg.Stream)
		if err != nil {
			return err
		}
		if stream.CachedInfo().TimeStamp.Sub(e.Written).Abs() < l.cfg.AckWait {
			return errLeaseTaken
		}
	}
	if holder, err = l.bucket.marker(ctx, featureLocks, l.lockName(), metadataHolder); err != nil {
		return err
	}
	if holder != "" && holder != l.id {
		return errLeaseTaken
	}
	l.revision = e.Revision
	return l.renew(ctx)
}

// renew fails if another receiver has written the lease since it was taken, or holds the lock.
func (l *lease) renew(ctx context.Context) error {
	l.mu.Lock()
	defer l.mu.Unlock()
	began := time.Now()
	revision, err := l.bucket.put(ctx, keyLease+l.durable, l.revision, strconv.AppendQuote(nil, l.id))
	switch {
	case err == nil:
		l.revision = revision
		l.written = began
		l.unlock(ctx)
		return nil
	case isConflict(err):
		err = errLeaseTaken
	case isFull(err):
		err = l.renewWithoutWriting(ctx)
	}
	if err != nil {
		return fmt.Errorf("renew the lease of the ordered group: %w", err)
	}
	return nil
}

func (l *lease) renewWithoutWriting(ctx context.Context) error {
	e, err := l.bucket.get(ctx, keyLease+l.durable)
	if err != nil {
		return err
	}
	if e.Revision != l.revision {
		return errLeaseTaken
	}
	return l.try(ctx, featureLocks, l.lock)
}

// mayHaveExpired reports whether another receiver may have taken the lock, which leaves no trace in the lease.
func (l *lease) mayHaveExpired() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	return time.Since(l.written) > l.cfg.AckWait/2
}

// release reads the revision, because an interrupted renewal may have changed it.
func (l *lease) release(ctx context.Context) {
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), broker.StopTimeout)
	defer cancel()
	if holder, e, _ := load[string](ctx, l.bucket, keyLease+l.durable); holder == l.id {
		_, _ = l.bucket.put(ctx, keyLease+l.durable, e.Revision, nil) // on failure it expires
	}
	l.unlock(ctx)
}

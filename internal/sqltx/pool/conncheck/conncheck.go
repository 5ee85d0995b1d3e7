// Package conncheck checks pooled connections before reuse. A network can silently
// drop all of them at once, and each would then cost a caller its whole timeout.
package conncheck

import (
	"cmp"
	"context"
	"database/sql/driver"
	"errors"
	"io"
	"sync/atomic"
	"time"
)

const (
	// defaultAfter is how long a connection may be idle before it is checked. Checking more often
	// would add a statement to most polls of an idle bus, which polls once per PollInterval.
	defaultAfter = 5 * time.Second
	// defaultTimeout is how long it may take to answer.
	defaultTimeout = time.Second
	// closeTimeout bounds Close.
	closeTimeout = 500 * time.Millisecond
)

// Close closes a pool. Some drivers say goodbye and wait for an answer, one
// connection after the other; those that a network has forgotten end later.
func Close(pool io.Closer) error {
	closed := make(chan error, 1)
	go func() { closed <- pool.Close() }()
	select {
	case err := <-closed:
		return err
	case <-time.After(closeTimeout):
		return nil
	}
}

// Connector opens the connections of a Pool.
type Connector interface {
	driver.Connector

	// Reconnect replaces each open connection before its next use.
	Reconnect()
}

// ErrSilent is that of a connection that does not answer, or was idle when another
// one did not.
var ErrSilent = errors.New("connection does not answer")

// Pool knows what was found out about its connections. The zero value is ready.
// Safe for concurrent use.
type Pool struct {
	After, Timeout time.Duration // tests have other ones

	silent  atomic.Pointer[time.Time] // when a connection last began not to answer, or Moved was called
	suspect atomic.Pointer[time.Time] // when a statement last had no answer in time, or Lost was called
	moved   atomic.Pointer[time.Time] // when Moved was last called
	checks  atomic.Int64
}

// Reuses returns the number of calls of Check.
func (p *Pool) Reuses() int64 { return p.checks.Load() }

// Failed is notified of the error of each statement, which may be nil. Where its time was up, the
// connections that are idle by now are asked before they are used, however long
// they were.
func (p *Pool) Failed(err error) {
	if errors.Is(err, context.DeadlineExceeded) {
		p.Lost()
	}
}

// Lost is notified that a connection has broken. Those that are idle by now are checked before
// they are used, because an outage cuts all of them.
func (p *Pool) Lost() { p.suspect.Store(new(time.Now())) }

// Moved is notified that a new connection may work where the open ones do not: their server has become a
// replica, or their user has been revoked. Connections that are idle by now are not used again.
func (p *Pool) Moved() {
	now := time.Now()
	p.silent.Store(&now)
	p.moved.Store(&now)
}

// MovedSince reports whether Moved was called after the opening of a connection began. The
// connection may then have the former server or user, even if it became ready later.
func (p *Pool) MovedSince(opened time.Time) bool { return before(opened, p.moved.Load()) }

// Check reports why a connection cannot be used that has been idle since the given time.
// It calls ping if the connection may be broken.
func (p *Pool) Check(ctx context.Context, since time.Time, ping func(context.Context) error) error {
	p.checks.Add(1)
	began := time.Now()
	idle := began.Sub(since)
	switch {
	case before(since, p.silent.Load()):
		return ErrSilent
	case idle <= cmp.Or(p.After, defaultAfter) && !before(since, p.suspect.Load()):
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, cmp.Or(p.Timeout, defaultTimeout))
	defer cancel()
	err := ping(ctx)
	if err != nil && errors.Is(ctx.Err(), context.DeadlineExceeded) {
		p.silent.Store(&began)
		return ErrSilent
	}
	return err
}

func before(t time.Time, mark *time.Time) bool { return mark != nil && t.Before(*mark) }

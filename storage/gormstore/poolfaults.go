package gormstore

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/capbus/gocap/storage"
)

// reconnectInterval is the least time between two replacements of a pool's connections. The new
// user may lack the privilege too.
const reconnectInterval = 5 * time.Second

const hiddenLimit = "the pool has no limit and keeps no idle connection; if it is from stdlib.OpenDBFromPool, the application may " +
	"hold all connections of the pgx pool; raise that pool's MaxConns, and give it to SetMaxOpenConns unless the pool sets a tenant (see docs/sizing.md)"

// reviewPool is given the error of a member's statement. If the pool may be the cause, it repairs the pool, or
// adds the remedy to the error. Other statements of the store do not count, because some are allowed to be refused.
func (s *Store) reviewPool(err error) error {
	switch {
	case errors.Is(err, storage.ErrLost):
		s.heartbeat.distrust()
	case s.d.IsDenied(err):
		if s.opened.Reconnect != nil && s.reconnect.allow() {
			s.opened.Reconnect()
		}
	case errors.Is(err, context.DeadlineExceeded) && s.mayHideLimit():
		return fmt.Errorf("%w; %s", err, hiddenLimit)
	}
	return err
}

// mayHideLimit reports whether the pool looks like one that takes its connections from another pool.
func (s *Store) mayHideLimit() bool {
	if !s.keepsConns() || s.native != nil {
		return false
	}
	hasBeenIdle := s.kept.forHandlers.Load()
	stats := s.sqlDB.Stats()
	return !hasBeenIdle && stats.MaxOpenConnections == 0 && stats.MaxIdleClosed > 0
}

// touchPool takes a connection and returns it at once.
func (s *Store) touchPool(ctx context.Context) error {
	conn, err := s.sqlDB.Conn(ctx)
	if err != nil {
		return err
	}
	return conn.Close()
}

// reconnectLimit enforces reconnectInterval. It is safe for concurrent use.
type reconnectLimit struct {
	mu   sync.Mutex
	last time.Time
}

func (l *reconnectLimit) allow() bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	if time.Since(l.last) < reconnectInterval {
		return false
	}
	l.last = time.Now()
	return true
}

package handlercall

import (
	"context"
	"errors"
	"strings"
	"sync"
	"sync/atomic"

	"github.com/capbus/gocap/internal/commitguard"
	"github.com/capbus/gocap/internal/txsession"
	"github.com/capbus/gocap/storage"
)

// AfterCommit collects the functions of cap.AfterCommit for one transaction or message. It is safe for
// concurrent use.
type AfterCommit struct {
	mu        sync.Mutex
	funcs     []func()
	committed bool
}

// Add keeps f for Run, or calls it if Run has been called.
func (c *AfterCommit) Add(f func()) {
	c.mu.Lock()
	committed := c.committed
	if !committed {
		c.funcs = append(c.funcs, f)
	}
	c.mu.Unlock()
	if committed {
		f()
	}
}

// Run calls each function once, in the order of Add. c may be nil.
func (c *AfterCommit) Run() {
	if c == nil {
		return
	}
	c.mu.Lock()
	funcs := c.funcs
	c.funcs = nil
	c.committed = true
	c.mu.Unlock()
	for _, f := range funcs {
		f()
	}
}

// Awaiting is embedded by a bus, to count the functions of cap.AfterCommit whose attempts have not ended.
// captest.Drain waits for them, because their messages have already succeeded in the storage.
type Awaiting struct{ functions atomic.Int64 }

func (w *Awaiting) counter() *atomic.Int64 { return &w.functions }

// Awaited returns the count of a bus.
func Awaited(bus interface{ counter() *atomic.Int64 }) *atomic.Int64 { return bus.counter() }

// Commit commits tx, whose context is ctx. After an error, it reports whether the outcome is unknown.
func Commit(ctx context.Context, tx storage.Tx) (unknown bool, err error) {
	open := ctx.Err() == nil
	err = tx.Commit()
	return err != nil && open && !provesRollback(err), err
}

func provesRollback(err error) bool {
	const constraintViolation = "23"
	var reply interface{ SQLState() string }
	if errors.As(err, &reply) && strings.HasPrefix(reply.SQLState(), constraintViolation) {
		return true
	}
	return errors.Is(err, storage.ErrConflict) || errors.Is(err, storage.ErrLost) ||
		errors.Is(err, txsession.ErrCannotCommit) || errors.Is(err, commitguard.ErrRefused)
}

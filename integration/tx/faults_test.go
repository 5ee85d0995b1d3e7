package tx

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/message/ids"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/storage"
)

func hasServer(s *site, _ *flavour) bool { return s.backend != "" }

// connectionLosses lose their connection.
func connectionLosses() []txWay {
	return []txWay{
		{"connection killed after the publish", hasServer, func(c *txCase) {
			h := c.begin(c.Context())
			c.wrote(h, "a")
			c.killed(h)
			c.fails(h.commit(c.Context()), "the commit")
			_ = h.rollback(c.Context())
			c.loses("a")
		}},
		{"connection killed before the publish", hasServer, func(c *txCase) {
			h := c.begin(c.Context())
			harness.Must(c, c.order(c.Context(), h, "a"))
			c.killed(h)
			c.fails(c.publish(c.Context(), h, "a"), "the publish")
			c.fails(h.commit(c.Context()), "the commit")
			_ = h.rollback(c.Context())
			c.loses("a")
		}},
		{"connection killed in a function that swallows it", hasServer, func(c *txCase) {
			c.fails(c.f.within(c.Context(), func(h appTx) error {
				c.wrote(h, "a")
				c.killed(h)
				_ = c.write(h, "b")
				return nil
			}), "the function")
			c.loses("a", "b")
		}},
		{"connection cut before the commit arrives", hasServer, func(c *txCase) {
			h := c.begin(c.Context())
			c.wrote(h, "a")
			harness.Must(c, h.exec(c.Context(), harness.CutBefore))
			c.fails(h.commit(c.Context()), "the commit")
			_ = h.rollback(c.Context())
			c.loses("a")
		}},
		{"connection cut after the commit has arrived", hasServer, func(c *txCase) {
			h := c.begin(c.Context())
			c.wrote(h, "a")
			harness.Must(c, h.exec(c.Context(), harness.CutAfter))
			c.fails(h.commit(c.Context()), "the commit")
			_ = h.rollback(c.Context())
			c.stores("a")
		}},
		{"commit refused by a constraint", func(s *site, _ *flavour) bool { return s.deferred != "" }, func(c *txCase) {
			h := c.begin(c.Context())
			c.wrote(h, "a")
			harness.Must(c, h.exec(c.Context(), fmt.Sprintf(c.s.deferred, c.n)))
			c.fails(h.commit(c.Context()), "the commit")
			c.loses("a")
		}},
		{"a function whose commit is refused", func(s *site, _ *flavour) bool { return s.deferred != "" }, func(c *txCase) {
			c.fails(c.f.within(c.Context(), func(h appTx) error {
				return errors.Join(c.write(h, "a"), h.exec(c.Context(), fmt.Sprintf(c.s.deferred, c.n)))
			}), "the function")
			c.loses("a")
		}},
	}
}

// serverAborts are ended by the server with an error that the caller swallows.
func serverAborts() []txWay {
	return []txWay{
		{"a refused statement, swallowed", nil, func(c *txCase) {
			h := c.begin(c.Context())
			c.wrote(h, "a")
			c.fails(h.exec(c.Context(), "INSERT INTO nowhere VALUES (1)"), "a table that is not there")
			if !c.s.errorAbortsTx {
				c.wrote(h, "b")
				harness.Must(c, h.commit(c.Context()))
				c.stores("a", "b")
				return
			}
			c.refused(h, "b")
			c.fails(h.commit(c.Context()), "the commit")
			_ = h.rollback(c.Context())
			c.loses("a")
		}},
		{"a refused statement before the publish, swallowed in a function", nil, func(c *txCase) {
			err := c.f.within(c.Context(), func(h appTx) error {
				_ = h.exec(c.Context(), "INSERT INTO nowhere VALUES (1)")
				_ = c.write(h, "a")
				return nil
			})
			if (err != nil) != c.s.errorAbortsTx {
				c.Errorf("the function: %v", err)
			}
			c.expect(!c.s.errorAbortsTx, []string{"a"})
		}},
		{"victim of a deadlock, swallowed", hasServer, func(c *txCase) {
			h := c.begin(c.Context())
			c.wrote(h, "a")
			c.deadlock(h)
			c.refused(h, "b")
			_ = h.commit(c.Context())
			_ = h.rollback(c.Context())
			c.loses("a")
		}},
	}
}

// interrupt lets a statement's context end while the statement runs.
func (c *txCase) interrupt(h appTx) {
	c.Helper()
	err := c.interrupted(h, func(ctx context.Context) error { return h.exec(ctx, c.s.slow) })
	c.fails(err, "a statement whose context ends")
}

// interrupted lets the context of do end until the transaction has ended, too:
// on a busy machine its statement may not have begun.
func (c *txCase) interrupted(h appTx, do func(ctx context.Context) error) error {
	for long := 20 * time.Millisecond; ; long *= 2 {
		ctx, cancel := context.WithTimeout(c.Context(), long)
		err := do(ctx)
		cancel()
		if err == nil || h.exec(c.Context(), "SELECT 1") != nil {
			return err
		}
	}
}

// killed ends the connection at the server.
func (c *txCase) killed(h appTx) {
	c.Helper()
	id, err := h.scan(c.Context(), c.s.backend)
	harness.Must(c, err)
	harness.Must(c, c.s.store.DB().Exec(fmt.Sprintf(c.s.kill, id)).Error)
}

// publishWaits publishes with an id that another transaction has inserted, and
// ends the context meanwhile; end ends the transaction, or a function does.
func (c *txCase) publishWaits(end func(ctx context.Context, h appTx)) {
	c.Helper()
	id := storage.ID(ids.New()).String()
	ahead, err := c.s.db.BeginTx(c.Context(), nil)
	harness.Must(c, err)
	defer ahead.Rollback()
	harness.Must(c, c.s.bus.Publish(c.Context(), ahead, "order.never", 1, cap.WithID(id)))
	publish := func(h appTx) error {
		if err := c.write(h, "a"); err != nil {
			return err
		}
		return c.interrupted(h, func(ctx context.Context) error {
			return c.s.bus.Publish(ctx, h.tx, "order.never", 2, cap.WithID(id))
		})
	}
	c.loses("a")
	if end == nil {
		c.fails(c.f.within(c.Context(), publish), "the function")
		return
	}
	h := c.begin(c.Context())
	if err := publish(h); !errors.Is(err, context.DeadlineExceeded) {
		c.Errorf("the publish that waits: %v", err)
	}
	end(c.Context(), h)
}

// deadlock makes the transaction the victim of one.
func (c *txCase) deadlock(h appTx) {
	c.Helper()
	ctx := c.Context()
	other, err := c.s.db.BeginTx(ctx, nil)
	harness.Must(c, err)
	defer other.Rollback()
	o := wrapSQL(other)
	lock := func(h appTx, row int) error {
		return h.exec(ctx, fmt.Sprintf("UPDATE locks SET v = 1 WHERE n = %d", row))
	}
	c.s.exec(c, fmt.Sprintf("INSERT INTO locks VALUES (%d, 0), (%d, 0)", c.n, c.n+1))
	for i := range 10 { // MariaDB picks the transaction with fewer changes as the victim
		harness.Must(c, o.exec(ctx, fmt.Sprintf("INSERT INTO orders VALUES ('weight %s %d')", c.id, i)))
	}
	if c.s.deadlocks != "" {
		harness.Must(c, h.exec(ctx, fmt.Sprintf(c.s.deadlocks, "10ms")))
		harness.Must(c, o.exec(ctx, fmt.Sprintf(c.s.deadlocks, "10min")))
	}
	harness.Must(c, lock(o, c.n))
	harness.Must(c, lock(h, c.n+1))
	id, err := o.scan(ctx, c.s.backend)
	harness.Must(c, err)
	done := make(chan error)
	go func() { done <- lock(o, c.n+1) }()
	if c.s.waits != "" {
		testwait.Eventually(c, "the other waits", func() bool { return harness.Int(c, c.s.store.DB(), fmt.Sprintf(c.s.waits, id)) > 0 })
	}
	c.fails(lock(h, c.n), "the statement that closes the circle")
	harness.Must(c, <-done)
}

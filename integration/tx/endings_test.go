package tx

import (
	"context"
	"errors"
	"slices"

	"github.com/capbus/gocap/integration/internal/harness"
)

func txWays() []txWay {
	return slices.Concat(commits(), rollbacks(), oneAtATimeOnMySQL(savepoints()), contexts(), connectionLosses(), serverAborts())
}

// oneAtATimeOnMySQL keeps the cases of different libraries, which share their tables, from deadlocking each other.
// TestConcurrentPublishesAfterRollbacksToSavepoints tests that deadlock.
func oneAtATimeOnMySQL(ways []txWay) []txWay {
	for i, way := range ways {
		ways[i].run = func(c *txCase) {
			if c.s.sqlx == "mysql" {
				c.s.savepointCase.Lock()
				defer c.s.savepointCase.Unlock()
			}
			way.run(c)
		}
	}
	return ways
}

// commits are the ways that store.
func commits() []txWay {
	return []txWay{
		{"commit", nil, func(c *txCase) {
			h := c.begin(c.Context())
			c.wrote(h, "a")
			harness.Must(c, h.commit(c.Context()))
			c.stores("a")
		}},
		{"commit, then the deferred rollback", nil, func(c *txCase) {
			h := c.begin(c.Context())
			c.wrote(h, "a")
			harness.Must(c, h.commit(c.Context()))
			_ = h.rollback(c.Context())
			c.stores("a")
		}},
		{"several in one", nil, func(c *txCase) {
			h := c.begin(c.Context())
			for _, part := range []string{"a", "b", "c"} {
				c.wrote(h, part)
			}
			harness.Must(c, h.commit(c.Context()))
			c.stores("a", "b", "c")
		}},
		{"committed by another goroutine", nil, func(c *txCase) {
			h := c.begin(c.Context())
			c.wrote(h, "a")
			done := make(chan error)
			go func() { done <- h.commit(c.Context()) }()
			harness.Must(c, <-done)
			c.stores("a")
		}},
		{"a function that returns", nil, func(c *txCase) {
			harness.Must(c, c.f.within(c.Context(), func(h appTx) error { return c.write(h, "a") }))
			c.stores("a")
		}},
		{"commit by its text", nil, func(c *txCase) {
			h := c.begin(c.Context())
			c.wrote(h, "a")
			harness.Must(c, h.exec(c.Context(), "COMMIT"))
			c.stores("a")
			if !c.f.blind {
				c.refused(h, "b")
			}
			_ = h.rollback(c.Context())
		}},
		{"commit, then a publish", nil, func(c *txCase) {
			h := c.begin(c.Context())
			c.wrote(h, "a")
			harness.Must(c, h.commit(c.Context()))
			c.stores("a")
			c.refused(h, "b")
		}},
	}
}

func rollbacks() []txWay {
	return []txWay{
		{"rollback", nil, func(c *txCase) {
			h := c.begin(c.Context())
			c.wrote(h, "a")
			harness.Must(c, h.rollback(c.Context()))
			c.loses("a")
		}},
		{"rollback, then a commit and a publish", nil, func(c *txCase) {
			h := c.begin(c.Context())
			c.wrote(h, "a")
			harness.Must(c, h.rollback(c.Context()))
			c.fails(h.commit(c.Context()), "a commit after the rollback")
			c.loses("a")
			c.refused(h, "b")
		}},
		{"a function that fails", nil, func(c *txCase) {
			err := c.f.within(c.Context(), func(h appTx) error { return errors.Join(c.write(h, "a"), harness.ErrRollback) })
			if !errors.Is(err, harness.ErrRollback) {
				c.Errorf("the function's error is %v", err)
			}
			c.loses("a")
		}},
		{"a function that panics", nil, func(c *txCase) {
			func() {
				defer func() { _ = recover() }()
				_ = c.f.within(c.Context(), func(h appTx) error {
					c.wrote(h, "a")
					panic("on purpose")
				})
			}()
			c.loses("a")
		}},
		{"a panic before the deferred rollback", nil, func(c *txCase) {
			func() {
				defer func() { _ = recover() }()
				h := c.begin(c.Context())
				defer h.rollback(c.Context()) //nolint:errcheck // the row shows
				c.wrote(h, "a")
				panic("on purpose")
			}()
			c.loses("a")
		}},
		{"a function whose publish fails", nil, func(c *txCase) {
			c.fails(c.f.within(c.Context(), func(h appTx) error {
				return errors.Join(c.write(h, "a"), c.s.bus.Publish(c.Context(), h.tx, "", 1))
			}), "a publish without a topic")
			c.loses("a")
		}},
		{"a publish that is refused before SQL, swallowed", nil, func(c *txCase) {
			harness.Must(c, c.f.within(c.Context(), func(h appTx) error {
				c.fails(c.s.bus.Publish(c.Context(), h.tx, "", 1), "a publish without a topic")
				return c.write(h, "a")
			}))
			c.stores("a")
		}},
		{"rollback by its text", nil, func(c *txCase) {
			h := c.begin(c.Context())
			c.wrote(h, "a")
			harness.Must(c, h.exec(c.Context(), "ROLLBACK"))
			c.loses("a")
			if !c.f.blind {
				c.refused(h, "b")
			}
			_ = h.rollback(c.Context())
		}},
	}
}

// contexts are those in which the context of something ends.
func contexts() []txWay {
	return []txWay{
		{"context ended before the publish", nil, func(c *txCase) {
			ctx, cancel := context.WithCancel(c.Context())
			defer cancel()
			h := c.begin(c.Context())
			harness.Must(c, c.order(ctx, h, "a"))
			cancel()
			if err := c.publish(ctx, h, "a"); !errors.Is(err, context.Canceled) {
				c.Errorf("the publish: %v", err)
			}
			harness.Must(c, h.rollback(c.Context()))
			c.loses("a")
		}},
		{"context ended before the publish, swallowed", nil, func(c *txCase) {
			ctx, cancel := context.WithCancel(c.Context())
			cancel()
			h := c.begin(c.Context())
			c.fails(c.s.bus.Publish(ctx, h.tx, "order.never", 1), "a publish whose context has ended")
			c.wrote(h, "a") // no SQL ran: the transaction goes on
			harness.Must(c, h.commit(c.Context()))
			c.stores("a")
		}},
		{"context of the transaction ends before the commit", nil, func(c *txCase) {
			ctx, cancel := context.WithCancel(c.Context())
			defer cancel()
			h := c.begin(ctx)
			c.wrote(h, "a")
			cancel()
			c.fails(h.commit(ctx), "the commit")
			_ = h.rollback(c.Context())
			c.loses("a")
		}},
		{"context of the transaction ends in a function", nil, func(c *txCase) {
			ctx, cancel := context.WithCancel(c.Context())
			defer cancel()
			c.fails(c.f.within(ctx, func(h appTx) error {
				c.wrote(h, "a")
				cancel()
				return nil
			}), "the function")
			c.loses("a")
		}},
		{"context of the transaction ends after the commit", nil, func(c *txCase) {
			ctx, cancel := context.WithCancel(c.Context())
			h := c.begin(ctx)
			c.wrote(h, "a")
			harness.Must(c, h.commit(ctx))
			cancel()
			c.stores("a")
		}},
		{"context of a statement ends while it runs, swallowed", nil, func(c *txCase) {
			h := c.begin(c.Context())
			c.wrote(h, "a")
			c.interrupt(h)
			if c.s.backend == "" { // SQLite has rolled back
				c.refused(h, "b")
			} else { // the driver has closed the connection
				c.fails(c.publish(c.Context(), h, "b"), "a publish on a closed connection")
			}
			c.fails(h.commit(c.Context()), "the commit")
			_ = h.rollback(c.Context())
			c.loses("a", "b")
		}},
		{"context of the publish ends while it waits", hasServer, func(c *txCase) {
			c.publishWaits(func(ctx context.Context, h appTx) {
				c.fails(h.commit(ctx), "the commit")
				_ = h.rollback(ctx)
			})
		}},
		{"context of the publish ends while it waits, in a function", hasServer, func(c *txCase) {
			c.publishWaits(nil)
		}},
	}
}

func nests(_ *site, f *flavour) bool { return f.nests }

func savepoints() []txWay {
	return []txWay{
		{"nested", nests, func(c *txCase) {
			harness.Must(c, c.f.within(c.Context(), func(h appTx) error {
				c.wrote(h, "a")
				return h.nest(c.Context(), func(in appTx) error { return c.write(in, "b") })
			}))
			c.stores("a", "b")
		}},
		{"nested rolled back", nests, func(c *txCase) {
			harness.Must(c, c.f.within(c.Context(), func(h appTx) error {
				c.wrote(h, "a")
				err := h.nest(c.Context(), func(in appTx) error { return errors.Join(c.write(in, "b"), harness.ErrRollback) })
				c.fails(err, "the inner function")
				return c.write(h, "c")
			}))
			c.stores("a", "c")
			c.expect(c.f.flat, []string{"b"})
		}},
		{"nested panics", nests, func(c *txCase) {
			harness.Must(c, c.f.within(c.Context(), func(h appTx) error {
				c.wrote(h, "a")
				func() {
					defer func() { _ = recover() }()
					_ = h.nest(c.Context(), func(in appTx) error {
						c.wrote(in, "b")
						panic("on purpose")
					})
				}()
				return c.write(h, "c")
			}))
			c.stores("a", "c")
			c.expect(c.f.flat, []string{"b"})
		}},
		{"nested kept, the outer one rolled back", nests, func(c *txCase) {
			c.fails(c.f.within(c.Context(), func(h appTx) error {
				return errors.Join(h.nest(c.Context(), func(in appTx) error { return c.write(in, "a") }), harness.ErrRollback)
			}), "the outer function")
			c.loses("a")
		}},
		{"nested twice", nests, func(c *txCase) {
			harness.Must(c, c.f.within(c.Context(), func(h appTx) error {
				return h.nest(c.Context(), func(in appTx) error {
					c.wrote(in, "a")
					err := in.nest(c.Context(), func(in appTx) error { return errors.Join(c.write(in, "b"), harness.ErrRollback) })
					c.fails(err, "the innermost function")
					return in.nest(c.Context(), func(in appTx) error { return c.write(in, "c") })
				})
			}))
			c.stores("a", "c")
			c.expect(c.f.flat, []string{"b"})
		}},
		{"only what is nested, rolled back", nests, func(c *txCase) {
			harness.Must(c, c.f.within(c.Context(), func(h appTx) error {
				_ = h.nest(c.Context(), func(in appTx) error { return errors.Join(c.write(in, "a"), harness.ErrRollback) })
				return nil
			}))
			c.expect(c.f.flat, []string{"a"})
		}},
		{"savepoint rolled back", nil, func(c *txCase) {
			h := c.begin(c.Context())
			c.wrote(h, "a")
			harness.Must(c, h.savepoint(c.Context(), "here"))
			c.wrote(h, "b")
			harness.Must(c, h.rollbackTo(c.Context(), "here"))
			c.wrote(h, "c")
			harness.Must(c, h.commit(c.Context()))
			c.stores("a", "c")
			c.loses("b")
		}},
		{"savepoint released", nil, func(c *txCase) {
			h := c.begin(c.Context())
			harness.Must(c, h.savepoint(c.Context(), "here"))
			c.wrote(h, "a")
			harness.Must(c, h.release(c.Context(), "here"))
			harness.Must(c, h.commit(c.Context()))
			c.stores("a")
		}},
		{"a refused statement behind a savepoint", nil, func(c *txCase) {
			h := c.begin(c.Context())
			c.wrote(h, "a")
			harness.Must(c, h.savepoint(c.Context(), "here"))
			c.fails(h.exec(c.Context(), "INSERT INTO nowhere VALUES (1)"), "a table that is not there")
			harness.Must(c, h.rollbackTo(c.Context(), "here"))
			c.wrote(h, "b")
			harness.Must(c, h.commit(c.Context()))
			c.stores("a", "b")
		}},
	}
}

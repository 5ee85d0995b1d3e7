package tx

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"path/filepath"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"gorm.io/gorm"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/captest"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/storage/sqlite"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/memqueue"
)

// TestCaptestOnADatabase: handlers that use gorm are tested on SQLite, in a file
// or in memory.
func TestCaptestOnADatabase(t *testing.T) {
	t.Parallel()
	testenv.Slow(t)
	for name, path := range map[string]string{"file": filepath.Join(t.TempDir(), "test.db"), "memory": ":memory:"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			store, err := sqlite.Open(path, sqlite.Config{BusyTimeout: harness.BusyTimeout})
			harness.Must(t, err)
			t.Cleanup(func() { harness.Must(t, store.Close()) })
			harness.Must(t, store.DB().Exec("CREATE TABLE charges (id TEXT)").Error)
			bus := captest.NewWith(t, func(o *cap.Options) { o.Storage = store },
				subscribe.To("order.placed", gormstore.Handle(func(ctx context.Context, tx *gorm.DB, o harness.Order) error {
					if err := tx.Exec("INSERT INTO charges VALUES (?)", o.ID).Error; err != nil {
						return err
					}
					return cap.Publish(ctx, nil, "order.charged", o)
				})))
			harness.Must(t, store.DB().Transaction(func(tx *gorm.DB) error {
				return bus.Publish(t.Context(), tx, "order.placed", harness.Order{ID: "7"})
			}))
			captest.Drain(t, bus)
			if got := captest.RequirePublished[harness.Order](t, bus, "order.charged"); got.ID != "7" {
				t.Errorf("charged: %+v", got)
			}
			if n := harness.Int(t, store.DB(), "SELECT count(*) FROM charges"); n != 1 {
				t.Errorf("%d charges, want 1", n)
			}
		})
	}
}

// TestHandlersWritesAndMessagesCommitTogether: a handler's writes and messages commit together, in the inbox
// transaction or in one that middleware opens. A failed commit is a failed attempt.
func TestHandlersWritesAndMessagesCommitTogether(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	for _, db := range harness.Kinds() {
		for _, kind := range []string{"inbox", "middleware"} {
			t.Run(db+" "+kind, func(t *testing.T) {
				t.Parallel()
				handleInTransaction(t, harness.WithOrderTables(t, harness.NewStore(t, db)), kind)
			})
		}
	}
}

// deferred fails at the commit, not before; nothing does on MariaDB.
const deferred = `CREATE TABLE parents (id TEXT PRIMARY KEY);
	CREATE TABLE children (id TEXT, parent TEXT REFERENCES parents(id) DEFERRABLE INITIALLY DEFERRED)`

// ends ends a handler's first attempt in one of the ways that hows lists.
func ends(ctx context.Context, tx *gorm.DB, how string) error {
	if info, _ := cap.InfoFromContext(ctx); info.Attempt > 1 {
		return nil
	}
	switch how {
	case "error":
		return harness.ErrRollback
	case "panic":
		panic("on purpose")
	case "cancel":
		<-ctx.Done()
		return ctx.Err()
	case "commit":
		return tx.Exec("INSERT INTO children VALUES (?, 'nobody')", how).Error
	}
	return nil
}

func hows(db *gorm.DB) []string {
	all := []string{"success", "error", "panic", "cancel", "commit"}
	if db.Name() == "mysql" {
		return all[:4]
	}
	return all
}

// inTransaction is a handler that writes and publishes, in the transaction that
// kind says.
func inTransaction(db *gorm.DB, kind, topic string, opts ...subscribe.Option) subscribe.Subscription {
	work := func(ctx context.Context, tx *gorm.DB, how string) error {
		if err := tx.Exec("INSERT INTO effects VALUES (?)", how).Error; err != nil {
			return err
		}
		if err := cap.Publish(ctx, nil, "made", how); err != nil {
			return err
		}
		return ends(ctx, tx, how)
	}
	opts = append(opts, subscribe.Concurrency(1))
	if kind == "inbox" {
		return harness.Subscribe(topic, gormstore.Handle(work), opts...)
	}
	opening := subscribe.With(func(next subscribe.Handler) subscribe.Handler {
		return subscribe.HandlerFunc(func(ctx context.Context, m *transport.Message) error {
			if info, _ := cap.InfoFromContext(ctx); info.Attempt > 1 {
				ctx = context.WithoutCancel(ctx) // a limit that ends a commit leaves open what became of it
			}
			return db.WithContext(ctx).Transaction(func(tx *gorm.DB) error {
				return next.Handle(cap.ContextWithTx(ctx, tx), m)
			})
		})
	})
	return harness.Subscribe(topic, func(ctx context.Context, how string) error {
		tx, err := cap.TxFromContext(ctx)
		if err != nil {
			return err
		}
		return work(ctx, tx.(*gorm.DB).WithContext(ctx), how)
	}, append(opts, opening)...)
}

func handleInTransaction(t *testing.T, store *gormstore.Store, kind string) {
	t.Helper()
	var published harness.Journal
	all := hows(store.DB())
	if slices.Contains(all, "commit") {
		harness.Must(t, store.DB().Exec(deferred).Error)
	}
	// Only one has a limit: on a slow machine the others would exceed it, too.
	bus := harness.StartBus(t, store, memqueue.New(memqueue.Config{}), harness.WithSubscriptions(inTransaction(store.DB(), kind, "work"),
		inTransaction(store.DB(), kind, "limited", subscribe.Timeout(500*time.Millisecond)), harness.Subscribe("made", published.Handle)))
	for _, how := range all {
		harness.Must(t, bus.Publish(t.Context(), cap.NoTx, map[bool]string{false: "work", true: "limited"}[how == "cancel"], how))
	}
	harness.WaitIdle(t, store.DB())
	published.Exactly(t, all)
	harness.SameElements(t, harness.Strings(t, store.DB(), "SELECT id FROM effects"), all)
	if slices.Contains(all, "commit") && harness.Int(t, store.DB(), "SELECT count(*) FROM children") != 0 {
		t.Error("there are rows of a commit that failed")
	}
	if got := harness.Strings(t, store.DB(), "SELECT concat(status, ' ', retries) FROM cap_received WHERE name = 'work' ORDER BY 1"); strings.Join(got, ", ") != "2 0"+strings.Repeat(", 2 1", len(all)-2) {
		t.Errorf("rows %q", got)
	}
	if n := harness.Int(t, store.DB(), "SELECT count(*) FROM cap_received WHERE name = 'limited' AND status = 2 AND retries > 0"); n != 1 {
		t.Error("the run that was cut is no failed attempt")
	}
	harness.Must(t, bus.Stop(t.Context()))
	db, err := store.DB().DB()
	harness.Must(t, err)
	testwait.Eventually(t, "all connections are back", func() bool { return db.Stats().InUse == 0 })
}

// effects is how often there is an effect.
func (s *site) effects(id string) int { return s.count("effects", "id", id) }

// row is what became of the only message of a topic: status, failed attempts.
func (s *site) row(t *testing.T, topic string) string {
	t.Helper()
	var status, retries int
	harness.Must(t, s.store.DB().Raw("SELECT status, retries FROM cap_received WHERE name = ?", topic).Row().Scan(&status, &retries))
	return fmt.Sprint(status, " ", retries)
}

// firstEnds are the ways in which the first run ends.
func firstEnds() map[string]func(ctx context.Context, tx *gorm.DB) error {
	return map[string]func(ctx context.Context, tx *gorm.DB) error{
		"error":    func(context.Context, *gorm.DB) error { return harness.ErrRollback },
		"panic":    func(context.Context, *gorm.DB) error { panic("on purpose") },
		"time-out": func(ctx context.Context, _ *gorm.DB) error { <-ctx.Done(); return ctx.Err() },
		"late":     func(ctx context.Context, _ *gorm.DB) error { <-ctx.Done(); return nil },
		"reject":   func(context.Context, *gorm.DB) error { return subscribe.Reject(harness.ErrRollback) },
		"success":  func(context.Context, *gorm.DB) error { return nil },
		"nested": func(_ context.Context, tx *gorm.DB) error {
			undone := tx.Transaction(func(in *gorm.DB) error {
				return errors.Join(in.Exec("INSERT INTO effects VALUES ('undone')").Error, harness.ErrRollback)
			})
			return errors.Join(tx.Transaction(func(in *gorm.DB) error {
				return in.Exec("INSERT INTO effects VALUES ('kept')").Error
			}), undone)
		},
		"savepoints": func(_ context.Context, tx *gorm.DB) error {
			_ = tx.Transaction(func(in *gorm.DB) error { // a refused statement, rolled back
				return errors.Join(in.Exec("INSERT INTO effects VALUES ('refused')").Error, in.Session(&gorm.Session{}).Exec("INSERT INTO nowhere VALUES (1)").Error)
			})
			return tx.Exec("INSERT INTO effects VALUES ('behind it')").Error
		},
	}
}

// worker writes, publishes and replies in the inbox transaction. Its first attempt
// then calls end.
func worker(how string, end func(ctx context.Context, tx *gorm.DB) error) subscribe.Subscription {
	opts := []subscribe.Option{subscribe.Group("g")}
	if timed(how) {
		opts = append(opts, subscribe.Timeout(time.Second))
	}
	return subscribe.Reply("work."+how, func(ctx context.Context, m string) (string, error) {
		return how, gormstore.Handle(func(ctx context.Context, tx *gorm.DB, _ string) error {
			if err := tx.Exec("INSERT INTO effects VALUES (?)", how).Error; err != nil {
				return err
			}
			info, _ := cap.InfoFromContext(ctx)
			if err := cap.Publish(ctx, nil, "made."+how, info.Attempt); err != nil {
				return err
			}
			if info.Attempt > 1 {
				return nil
			}
			return end(ctx, tx)
		})(ctx, m)
	}, opts...)
}

// timed reports whether the handler has a timeout, which later attempts may also hit
// on a slow machine.
func timed(how string) bool { return how == "time-out" || how == "late" }

// TestHandlerTransactionCommitsOnlyOnSuccess: a failed attempt leaves no write, message or reply. Those
// of the successful attempt are stored once and sent without a poll.
func TestHandlerTransactionCommitsOnlyOnSuccess(t *testing.T) {
	t.Parallel()
	testenv.Slow(t)
	eachSite(t, databases(), func(t *testing.T, s *site) {
		t.Helper()
		ends := firstEnds()
		subs := []subscribe.Subscription{harness.Subscribe("made.*", s.note)}
		for how, end := range ends {
			subs = append(subs, worker(how, end))
		}
		s.start(t, memqueue.New(memqueue.Config{}), subs...)
		for how := range ends {
			harness.Must(t, s.bus.Publish(t.Context(), cap.NoTx, "work."+how, how, cap.WithReplyTo("made.answer-"+how)))
		}
		s.settles(t)
		for how := range ends {
			effects, row := 1, "2 1"
			switch how {
			case "success", "savepoints":
				row = "2 0"
			case "reject":
				effects, row = 0, "3 1"
			}
			if n, made, answers, is := s.effects(how), s.count("cap_published", "name", "made."+how), s.count("cap_published", "name", "made.answer-"+how), s.row(t, "work."+how); n != effects || made != effects || answers != effects || is != row && !timed(how) {
				t.Errorf("%s: %d effects, %d messages, %d answers, row %s; want %d and row %s", how, n, made, answers, is, effects, row)
			}
			if handled := len(s.handled.of("made."+how)) + len(s.handled.of("made.answer-"+how)); handled != 2*effects {
				t.Errorf("%s: %d messages handled, want %d", how, handled, 2*effects)
			}
		}
		for id, want := range map[string]int{"undone": 0, "kept": 0, "refused": 0, "behind it": 1} { // "nested" ends in error
			if n := s.effects(id); n != want {
				t.Errorf("%d effects %q, want %d", n, id, want)
			}
		}
	})
}

// note notes when a message was handled.
func (s *site) note(ctx context.Context, _ any) error {
	info, _ := cap.InfoFromContext(ctx)
	s.handled.add(info.Message.Topic)
	return nil
}

// TestMessagesPublishedByHandlerAreSentWithoutPoll: three messages in a row, each in the
// inbox transaction of the one before, without a poll.
func TestMessagesPublishedByHandlerAreSentWithoutPoll(t *testing.T) {
	t.Parallel()
	testenv.Slow(t)
	eachSite(t, databases(), func(t *testing.T, s *site) {
		t.Helper()
		s.start(t, memqueue.New(memqueue.Config{}),
			harness.Subscribe("first", gormstore.Handle(func(ctx context.Context, _ *gorm.DB, m string) error { return cap.Publish(ctx, nil, "second", m) })),
			subscribe.Reply("second", func(_ context.Context, m string) (string, error) { return m, nil }, subscribe.Group("g"), subscribe.Name("second")),
			harness.Subscribe("second", func(ctx context.Context, m string) error {
				return cap.Publish(ctx, nil, "fourth", m)
			}, subscribe.Name("again")),
			harness.Subscribe("third", s.note), harness.Subscribe("fourth", s.note))
		begun := time.Now()
		harness.Must(t, s.bus.Publish(t.Context(), cap.NoTx, "first", "m"))
		for _, topic := range []string{"second", "fourth"} {
			testwait.Eventually(t, topic+" is committed", func() bool { return s.count("cap_published", "name", topic) > 0 })
			s.wakeIfSlow(begun)
		}
		testwait.Eventually(t, "the last one is handled", func() bool { return len(s.handled.of("fourth")) > 0 })
		s.settles(t)
		if n := len(s.handled.of("third")); n != 0 {
			t.Errorf("%d answers to a message that wants none", n)
		}
	})
}

// TestLostLeaseRollsBackHandlerTransaction: another instance has the row when the first run
// ends.
func TestLostLeaseRollsBackHandlerTransaction(t *testing.T) {
	t.Parallel()
	testenv.Slow(t)
	eachSite(t, databases(), func(t *testing.T, s *site) {
		t.Helper()
		subs := []subscribe.Subscription{harness.Subscribe("made.*", s.note), subscribe.Reply("work", func(ctx context.Context, _ string) (int, error) {
			run := fmt.Sprint("run ", len(s.handled.of("run")))
			if s.handled.add("run"); run == "run 0" {
				// Simulate a takeover. Unowned rows are found only by a poll.
				harness.Must(t, s.store.DB().Exec("UPDATE cap_received SET owner = NULL WHERE name = ?", "work").Error)
			}
			tx, err := cap.TxFromContext(ctx)
			if err != nil {
				return 0, err
			}
			if err := tx.(*gorm.DB).Exec("INSERT INTO effects VALUES (?)", run).Error; err != nil {
				return 0, err
			}
			return 1, cap.Publish(ctx, nil, "made.nested", run)
		}, subscribe.Group("g"))}
		s.start(t, memqueue.New(memqueue.Config{}), subs...)
		harness.Must(t, s.bus.Publish(t.Context(), cap.NoTx, "work", "m", cap.WithReplyTo("made.answer")))
		testwait.Eventually(t, "the first run has begun", func() bool { return len(s.handled.of("run")) > 0 })
		harness.Must(t, s.bus.Stop(t.Context())) // it waits for the run
		s.start(t, memqueue.New(memqueue.Config{}), subs...)
		s.settles(t)
		if a, b := s.effects("run 0"), s.effects("run 1"); a != 0 || b != 1 {
			t.Errorf("%d effects of the run that had lost its lease, %d of the other one", a, b)
		}
		if made, answers := s.count("cap_published", "name", "made.nested"), s.count("cap_published", "name", "made.answer"); made != 1 || answers != 1 {
			t.Errorf("%d messages and %d answers, want one of each", made, answers)
		}
	})
}

// A handler that overlooks a deadlock has not succeeded: the server has ended its
// transaction (PostgreSQL: will not commit it), and it runs again.
func TestHandlerIgnoringDeadlockIsRetried(t *testing.T) {
	t.Parallel()
	testenv.Slow(t)
	eachSite(t, databases()[1:], func(t *testing.T, s *site) { // SQLite has one writer, and no deadlocks
		t.Helper()
		var calls atomic.Int64
		s.start(t, memqueue.New(memqueue.Config{}), harness.Subscribe("made.*", s.note), subscribe.Reply("work", func(ctx context.Context, m string) (string, error) {
			return m, gormstore.SQLHandle(func(ctx context.Context, tx *sql.Tx, m string) error {
				if _, err := tx.ExecContext(ctx, "INSERT INTO effects VALUES ('m')"); err != nil {
					return err
				}
				if err := cap.Publish(ctx, nil, "made.nested", m); err != nil {
					return err
				}
				if calls.Add(1) == 1 {
					(&txCase{TB: t, s: s, id: m, n: 1}).deadlock(wrapSQL(tx)) //nolint:contextcheck // bounded by the test
				}
				return nil
			})(ctx, m)
		}, subscribe.Group("g")))
		harness.Must(t, s.bus.Publish(t.Context(), cap.NoTx, "work", "m", cap.WithReplyTo("made.answer")))
		s.settles(t)
		if row, n := s.row(t, "work"), s.effects("m"); row != "2 0" || n != 1 || calls.Load() != 2 {
			t.Errorf("row %s, %d effects and %d calls, want one effect, and a repeat that has not counted", row, n, calls.Load())
		}
		if made, answers := s.count("cap_published", "name", "made.nested"), s.count("cap_published", "name", "made.answer"); made != 1 || answers != 1 {
			t.Errorf("%d messages and %d answers, want one of each", made, answers)
		}
	})
}

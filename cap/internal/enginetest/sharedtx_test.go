package enginetest

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/internal/testrig"
	"github.com/capbus/gocap/internal/testkit/faultstore"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/subscribe"
)

// around returns middleware that calls f, which calls next for the inner layers.
func around(f func(ctx context.Context, m *cap.Message, next func() error) error) subscribe.Middleware {
	return func(next subscribe.Handler) subscribe.Handler {
		return subscribe.HandlerFunc(func(ctx context.Context, m *cap.Message) error {
			return f(ctx, m, func() error { return next.Handle(ctx, m) })
		})
	}
}

// publishForTenants publishes bodies such as "acme-1", whose first part is the tenant.
func publishForTenants(t *testing.T, r *testrig.Rig, keyed bool, bodies ...string) {
	t.Helper()
	var msgs []cap.Outgoing
	for _, body := range bodies {
		out := cap.Outgoing{Topic: "t", Msg: body}
		if tenant, _, ok := strings.Cut(body, "-"); ok {
			out.Opts = append(out.Opts, cap.WithHeader("tenant", tenant))
		}
		if keyed {
			out.Opts = append(out.Opts, cap.WithKey("k"))
		}
		msgs = append(msgs, out)
	}
	testrig.MustDo(t, r.PublishMany(t.Context(), cap.NoTx, msgs...))
}

// tenantDB imitates SET LOCAL and a deferred trigger. Each commit adds an entry with the
// transaction's last tenant and its writes.
type tenantDB struct {
	commits *testrig.Journal
	txs     sync.Map // *tenantTx by storage.Tx
}

type tenantTx struct {
	tenant string
	writes []string
}

func (db *tenantDB) in(ctx context.Context, f func(*tenantTx)) error {
	tx, err := storage.TxFromContext(ctx)
	if err != nil {
		return err
	}
	found, known := db.txs.LoadOrStore(tx, &tenantTx{})
	state := found.(*tenantTx)
	if f(state); !known {
		notifier, _ := storage.As[storage.EndNotifier](tx)
		notifier.OnEnd(func(committed bool) {
			if committed {
				db.commits.Add(fmt.Sprint(state.tenant, state.writes))
			}
		})
	}
	return nil
}

func (db *tenantDB) enter(ctx context.Context, m *cap.Message, next func() error) error {
	if tenant := m.Headers["tenant"]; tenant != "" {
		if err := db.in(ctx, func(tx *tenantTx) { tx.tenant = tenant }); err != nil {
			return err
		}
	}
	return next()
}

// eachWayToShare runs a test with a batch handler, and with SharedTx.
func eachWayToShare(t *testing.T, test func(t *testing.T, to func(func(context.Context, []string) error) subscribe.Subscription)) {
	t.Helper()
	for _, name := range []string{"batch", "SharedTx"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				test(t, func(fn func(context.Context, []string) error) subscribe.Subscription {
					if name == "batch" {
						return subscribe.ToBatch("t", fn)
					}
					return subscribe.To("t", func(ctx context.Context, s string) error { return fn(ctx, []string{s}) }, subscribe.SharedTx(32))
				})
			})
		})
	}
}

// runningOnBacklog starts a bus with one worker that finds all the messages in the inbox at once.
func runningOnBacklog(t *testing.T, opts cap.Options, sub subscribe.Subscription, bodies ...string) *testrig.Rig {
	t.Helper()
	return withOneWorker(t, backlogOf(t, bodies...), opts, sub)
}

func backlogOf(t *testing.T, bodies ...string) *testrig.Rig {
	t.Helper()
	r := testrig.New(t, cap.Options{})
	m, err := r.Store.Join(t.Context(), storage.Instance{Box: storage.Inbox, Version: "v1", Lease: time.Second})
	testrig.MustDo(t, err)
	for i, body := range bodies {
		rec := &storage.Record{ID: storage.ID{byte(i + 1)}, Version: "v1", Topic: "t", Group: "test", Subscriber: "t", MessageID: body, Body: fmt.Appendf(nil, "%q", body)}
		if tenant, _, ok := strings.Cut(body, "-"); ok {
			rec.Headers = fmt.Appendf(nil, `{"tenant":%q}`, tenant)
		}
		_, err := m.Accept(t.Context(), rec)
		testrig.MustDo(t, err)
	}
	testrig.MustDo(t, m.Leave(t.Context()))
	return r
}

func withOneWorker(t *testing.T, r *testrig.Rig, opts cap.Options, sub subscribe.Subscription) *testrig.Rig {
	t.Helper()
	opts.Concurrency = 1
	return r.Again(t, opts, sub).Started(t)
}

func TestNoMessageRunsAsAnotherTenant(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		declared     bool
		bodies, want []string
	}{
		"unchanged program": {false, []string{"acme-1", "zeta-1", "acme-2"}, []string{"acme[acme-1]", "zeta[zeta-1]", "acme[acme-2]"}},
		"noticed later":     {false, []string{"x", "y", "zeta-1", "z"}, []string{"[x y]", "zeta[zeta-1]", "[z]"}},
		"declared":          {true, []string{"acme-1", "zeta-1", "x", "acme-2", "zeta-2"}, []string{"acme[acme-1 acme-2]", "zeta[zeta-1 zeta-2]", "[x]"}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			eachWayToShare(t, func(t *testing.T, to func(func(context.Context, []string) error) subscribe.Subscription) {
				t.Helper()
				db, calls, warnings := &tenantDB{commits: testrig.NewJournal()}, atomic.Int64{}, 1
				opts := cap.Options{Middleware: []subscribe.Middleware{around(db.enter)}}
				if c.declared {
					opts.TenantHeader, opts.Middleware[0], warnings = "tenant", subscribe.TxSafe(opts.Middleware[0]), 0
				}
				r := runningOnBacklog(t, opts, to(func(ctx context.Context, batch []string) error {
					calls.Add(int64(len(batch)))
					return db.in(ctx, func(tx *tenantTx) { tx.writes = append(tx.writes, batch...) })
				}), c.bodies...)
				testrig.Elapse(3 * time.Second)
				wantEntries(t, db.commits, c.want...)
				wantAttempts(t, r, nil)
				if notes := fmt.Sprint(r.Health(t.Context()).Notes); int(calls.Load()) != len(c.bodies) || strings.Count(notes, "TxSafe") != warnings {
					t.Errorf("the handler got %d messages; notes: %s", calls.Load(), notes)
				}
			})
		})
	}
}

func TestTenantsWithOneKeyKeepItsOrderInSeparateBatches(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		j := testrig.NewJournal()
		r := testrig.Running(t, cap.Options{TenantHeader: "tenant"}, subscribe.ToBatch("t", func(ctx context.Context, batch []string) error {
			testrig.Pause(time.Second)
			return j.Batches(ctx, batch)
		}, subscribe.Ordered()))
		publishForTenants(t, r, true, "first")
		testrig.Elapse(500 * time.Millisecond) // while it runs, the key is not polled, so the next poll finds all the others
		publishForTenants(t, r, true, "acme-1", "acme-2", "zeta-1", "acme-3")
		testrig.Elapse(10 * time.Second)
		wantEntries(t, j, "first", "acme-1 acme-2", "zeta-1", "acme-3")
	})
}

func TestRollbackOfMiddlewareRepeatsNoBatchHandler(t *testing.T) {
	t.Parallel()
	for _, name := range []string{"declared, before the handler", "not declared, after the handler"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				mails, audit := testrig.NewJournal(), testrig.NewJournal()
				mw := around(func(ctx context.Context, m *cap.Message, next func() error) error {
					return errors.Join(next(), audit.OnCommit(ctx, m.ID))
				})
				if strings.HasPrefix(name, "declared") {
					mw = subscribe.TxSafe(around(func(ctx context.Context, m *cap.Message, next func() error) error {
						return errors.Join(audit.OnCommit(ctx, m.ID), next())
					}))
				}
				r := runningOnBacklog(t, cap.Options{}, subscribe.ToBatch("t", func(ctx context.Context, batch []string) error {
					return subscribe.BatchErrors{0: mails.Batches(ctx, batch), 1: subscribe.Reject(nil)}
				}, subscribe.With(mw), subscribe.RateLimit(1, time.Hour)), "a", "b", "c")
				testrig.Elapse(3 * time.Second)
				wantEntries(t, mails, "a b c")
				wantEntries(t, audit, "a", "c")
				wantAttempts(t, r, map[string]int{"b": 1})
			})
		})
	}
}

func TestOnErrorSeesOnlyTheMessageThatFailed(t *testing.T) {
	t.Parallel()
	for _, named := range []bool{false, true} {
		for _, inTx := range []bool{false, true} {
			synctest.Test(t, func(t *testing.T) {
				seen := testrig.NewJournal()
				r := runningOnBacklog(t, cap.Options{}, subscribe.ToBatch("t", func(ctx context.Context, batch []string) error {
					if inTx {
						testrig.MustDo(t, seen.OnCommit(ctx))
					}
					switch i := slices.Index(batch, "c"); {
					case i < 0:
						return nil
					case named:
						return subscribe.BatchErrors{i: errors.New("invalid")}
					}
					return errors.New("invalid")
				}, subscribe.With(subscribe.OnError(func(ctx context.Context, err error) error {
					info, _ := cap.InfoFromContext(ctx)
					seen.Add(info.Message.ID + " " + err.Error())
					return subscribe.Reject(err)
				}))), "a", "b", "c", "d")
				testrig.Elapse(3 * time.Second)
				wantEntries(t, seen, "c invalid")
				wantAttempts(t, r, map[string]int{"c": 1})
			})
		}
	}
}

func TestMessageThatIsErasedWhileItWaitsInASharedTxDoesNotStart(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		started, bodies := testrig.NewJournal(), testrig.Names("m", 32)
		r := runningOnBacklog(t, cap.Options{}, subscribe.To("t", func(ctx context.Context, s string) error {
			started.Add(s)
			testrig.Pause(200 * time.Millisecond)
			return started.OnCommit(ctx)
		}, subscribe.SharedTx(32)), bodies...)
		started.Wait(t, 1)
		act(t, r.MustOperator(t).Erase, operator.Received, storage.ID{32}.String())
		testrig.Elapse(20 * time.Second)
		wantEntries(t, started, bodies[:31]...)
	})
}

func TestFailedBeginOfASharedTransactionIsNoAttempt(t *testing.T) {
	t.Parallel()
	eachWayToShare(t, func(t *testing.T, to func(func(context.Context, []string) error) subscribe.Subscription) {
		t.Helper()
		j, r, failed := testrig.NewJournal(), backlogOf(t, "0", "1", "2"), atomic.Bool{}
		store := faultstore.Wrap(r.Store, faultstore.Hooks{Before: func(_ context.Context, c faultstore.Call) error {
			if c.Method == "Begin" && !failed.Swap(true) {
				return testrig.ErrInjected
			}
			return nil
		}})
		r = withOneWorker(t, r, cap.Options{Storage: store, FailedRetryCount: 1}, to(func(ctx context.Context, batch []string) error { return j.OnCommit(ctx, batch...) }))
		testrig.Elapse(5 * time.Second)
		testrig.WantNumbers(t, j, 3, 0)
		wantAttempts(t, r, nil)
	})
}

func TestSharedCommitWhoseReplyIsLostRepeatsNoHandler(t *testing.T) {
	t.Parallel()
	eachWayToShare(t, func(t *testing.T, to func(func(context.Context, []string) error) subscribe.Subscription) {
		t.Helper()
		j, r, calls := testrig.NewJournal(), backlogOf(t, "0", "1", "2"), atomic.Int64{}
		store := faultstore.Wrap(r.Store, faultstore.Hooks{Commit: func(tx storage.Tx) error { return errors.Join(tx.Commit(), testrig.ErrInjected) }})
		withOneWorker(t, r, cap.Options{Storage: store}, to(func(ctx context.Context, batch []string) error {
			calls.Add(int64(len(batch)))
			return j.OnCommit(ctx, batch...)
		}))
		testrig.Elapse(5 * time.Second)
		if testrig.WantNumbers(t, j, 3, 0); calls.Load() != 3 {
			t.Errorf("the handler got %d messages, want 3", calls.Load())
		}
	})
}

func TestWaitForASharedTxKeepsItsMessagesExceptAnErasedOne(t *testing.T) {
	t.Parallel()
	for _, want := range [][]string{{"a", "b", "c"}, {"b", "c"}} {
		synctest.Test(t, func(t *testing.T) {
			db, started, r := &tenantDB{commits: testrig.NewJournal()}, testrig.NewJournal(), backlogOf(t, "a", "b", "c")
			r = withOneWorker(t, r, cap.Options{Storage: busyFor(r, 1800*time.Millisecond)}, subscribe.To("t", afterBegin(func(ctx context.Context, s string) error {
				started.Add(s)
				return db.in(ctx, func(tx *tenantTx) { tx.writes = append(tx.writes, s) })
			}), subscribe.SharedTx(32)))
			if testrig.Elapse(100 * time.Millisecond); want[0] != "a" {
				act(t, r.MustOperator(t).Erase, operator.Received, storage.ID{1}.String())
			}
			testrig.Elapse(5 * time.Second)
			wantEntries(t, started, want...)
			wantEntries(t, db.commits, fmt.Sprint(want))
		})
	}
}

func TestMiddlewareThatOnlyRecordsFailuresKeepsItsBatches(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		j, dead := testrig.NewJournal(), testrig.NewJournal()
		r := testrig.Running(t, cap.Options{}, subscribe.ToBatch("t", j.Batches,
			subscribe.With(subscribe.OnError(func(ctx context.Context, _ error) error { return dead.OnCommit(ctx, "undecodable") }))))
		testrig.MustDo(t, r.PublishMany(t.Context(), cap.NoTx, cap.Outgoing{Topic: "t", Msg: "a"}, cap.Outgoing{Topic: "t", Msg: 5}))
		testrig.Elapse(time.Second)
		testrig.PublishNumbers(t, r, "t", 3, 0)
		testrig.Elapse(time.Second)
		wantEntries(t, j, "a", "0 1 2")
		wantEntries(t, dead, "undecodable")
	})
}

func TestDeclarationDoesNotCoverInnerMiddleware(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		j := testrig.NewJournal()
		passOn := func(next subscribe.Handler) subscribe.Handler {
			return subscribe.HandlerFunc(func(ctx context.Context, m *cap.Message) error {
				tx, err := cap.TxFromContext(ctx)
				if err != nil {
					return err
				}
				return next.Handle(cap.ContextWithTx(ctx, tx), m)
			})
		}
		runningOnBacklog(t, cap.Options{}, subscribe.ToBatch("t", j.Batches, subscribe.With(subscribe.TxSafe(passOn), passOn)), "a", "b")
		testrig.Elapse(3 * time.Second)
		wantEntries(t, j, "a", "b")
	})
}

func TestMiddlewareWithATransactionOfItsOwnKeepsItsBatches(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		j := testrig.NewJournal()
		runningOnBacklog(t, cap.Options{}, subscribe.ToBatch("t", func(ctx context.Context, batch []string) error {
			return errors.Join(j.OnCommit(ctx), j.Batches(ctx, batch))
		}, subscribe.With(around(func(ctx context.Context, _ *cap.Message, next func() error) error {
			return errors.Join(next(), cap.BusFromContext(ctx).InTx(cap.ContextWithTx(ctx, cap.NoTx), func(ctx context.Context, _ cap.Tx) error {
				_, err := cap.TxFromContext(ctx)
				return err
			}))
		}))), "a", "b")
		testrig.Elapse(3 * time.Second)
		wantEntries(t, j, "a b")
	})
}

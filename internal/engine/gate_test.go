package engine_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/internal/engine"
	"github.com/capbus/gocap/storage"
)

func (o *fixture) claimSizes() []int {
	synctest.Wait()
	var sizes []int
	o.s.note(func() {
		for _, c := range o.s.claims {
			sizes = append(sizes, len(c))
		}
	})
	return sizes
}

func TestDelayedRowsAreClaimedByOneWriteABatch(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		o := open(t, nil)
		o.insert(150, o.renewer.Current().Number(), time.Second)
		o.admit()
		if rs := o.take(); len(rs) != 0 {
			t.Fatalf("%d rows were started before they were due", len(rs))
		}
		time.Sleep(time.Second)
		all := make(chan struct{}) // closed when all rows are there
		o.s.onClaim = func(context.Context, []*storage.Record) error {
			<-all
			return nil
		}
		o.admit()
		close(all)
		rs := o.take()
		if len(rs) != 150 {
			t.Fatalf("%d rows were started, want 150", len(rs))
		}
		for _, r := range rs {
			if r.Status != storage.Scheduled || o.table()[r.ID].Status != storage.Scheduled {
				t.Fatalf("a row was started as %v", r.Status)
			}
		}
		// The first may have begun before all rows were there; those after it are full.
		sizes := o.claimSizes()
		early := sizes[0]
		var want []int
		for left := 150 - early; left > 0; left -= 100 {
			want = append(want, min(100, left))
		}
		if early > 100 || !slices.Equal(sizes[1:], want) {
			t.Errorf("claims of %v rows, want %d and then %v", sizes, early, want)
		}
	})
}

// TestARowThatIsGoneWhenItIsClaimedDoesNotStart: it was cancelled, or is
// another's.
func TestARowThatIsGoneWhenItIsClaimedDoesNotStart(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		o := open(t, nil)
		list := o.insert(2, o.renewer.Current().Number(), time.Second)
		o.s.onClaim = func(ctx context.Context, _ []*storage.Record) error {
			_, err := o.s.direct(o.renewer.Current()).Settle(ctx, storage.Outcome{ID: list[0], Kind: storage.Succeed, After: -1})
			return err
		}
		time.Sleep(time.Second)
		o.admit()
		rs := o.take()
		if len(rs) != 1 || rs[0].ID != list[1] {
			t.Errorf("started: %v, want %v", rs, list[1])
		}
		o.wantInFlight(1)
	})
}

// TestLockedDelayedRowDelaysNoOther: it is due before them all, so
// it is in the first batch of every poll.
func TestLockedDelayedRowDelaysNoOther(t *testing.T) {
	t.Parallel()
	for name, wait := range map[string]func(context.Context) error{
		"hangs": hang, "error": func(context.Context) error { return errLocked },
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				o := open(t, nil)
				locked := o.insert(1, o.renewer.Current().Number(), time.Second)[0]
				var free atomic.Bool
				o.s.onClaim = func(ctx context.Context, recs []*storage.Record) error {
					if !free.Load() && slices.ContainsFunc(recs, func(r *storage.Record) bool { return r.ID == locked }) {
						return wait(ctx)
					}
					return nil
				}
				o.s.onSettle = func(ctx context.Context, outcomes []storage.Outcome) error {
					if !free.Load() && slices.ContainsFunc(outcomes, func(x storage.Outcome) bool { return x.ID == locked }) {
						return wait(ctx)
					}
					return nil
				}
				started := 0
				poll := func() {
					time.Sleep(time.Second)
					o.insert(1, o.renewer.Current().Number(), time.Second)
					o.admit()
					rs := o.take()
					started += len(rs)
					o.succeed(rs...)
				}
				for range 120 {
					poll()
				}
				if started < 115 {
					t.Errorf("%d of 119 others were started in two minutes", started)
				}
				free.Store(true)
				for range 30 {
					poll()
				}
				if started != 150 {
					t.Errorf("%d of 150 were started when it was free", started)
				}
			})
		})
	}
}

func TestUntriedRowsOfADeadProcessStartAFewAtOnce(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		o := open(t, nil)
		o.orphans(10, 1)
		o.admit()
		under := o.take()
		if len(under) != 4 {
			t.Fatalf("%d rows under way, want 4", len(under))
		}
		for done := 0; len(under) > 0; done++ {
			if rec := o.table()[under[0].ID]; rec.Takeovers != 2 {
				t.Errorf("under way with takeovers %d in the table, want 2: written before the start", rec.Takeovers)
			}
			o.succeed(under[0])
			under = append(under[1:], o.take()...)
			if want := min(4, 10-done-1); len(under) != want {
				t.Fatalf("%d under way after %d, want %d", len(under), done+1, want)
			}
		}
		o.wantInFlight(0)
	})
}

// TestRowsOfTwoCrashesAreTriedAlone, when this process has lived for a while;
// others do not wait for them.
func TestRowsOfTwoCrashesAreTriedAlone(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		o := open(t, func(cfg *engine.Config) { cfg.Probation = time.Minute })
		o.orphans(3, 2)
		o.insert(2, o.renewer.Current().Number(), 0)
		o.admit()
		if rs := o.take(); len(rs) != 2 {
			t.Fatalf("%d rows were started at once, want the two of no deaths", len(rs))
		}
		time.Sleep(time.Minute)
		for range 3 {
			rs := o.take()
			if len(rs) != 1 || rs[0].Takeovers != 3 {
				t.Fatalf("%d rows are tried alone", len(rs))
			}
			time.Sleep(time.Second)
			if more := o.take(); len(more) != 0 {
				t.Fatal("another one started beside it")
			}
			o.succeed(rs...)
		}
		o.wantInFlight(2)
		for _, rec := range o.table() {
			if rec.Takeovers != 0 {
				t.Errorf("takeovers %d after a success", rec.Takeovers)
			}
		}
	})
}

func TestFiveCrashesFailPermanently(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		o := open(t, nil)
		id := o.orphans(1, 5)[0]
		o.admit()
		o.wantInFlight(0)
		if len(o.started) != 0 || len(o.called) != 1 || o.called[0].Retries != 0 {
			t.Errorf("%d starts, callbacks %v; want one callback, with no attempt counted", len(o.started), o.called)
		}
		if rec := o.table()[id]; !rec.Final || rec.Status != storage.Failed || isDue(rec) {
			t.Errorf("row: %+v", rec)
		}
		if reason := o.table()[id].LastError; !strings.Contains(reason, "crashed") || !strings.Contains(reason, "froze") {
			t.Errorf("the error is %q, want it to name both crashing and freezing", reason)
		}
	})
}

// TestReleaseUndoesTheClaim: a clean stop charges nothing.
func TestReleaseUndoesTheClaim(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		o := open(t, nil)
		o.orphans(1, 4)
		for range 3 {
			o.admit()
			rs := o.take()
			if len(rs) != 1 || rs[0].Takeovers != 5 {
				t.Fatalf("started: %v", rs)
			}
			o.Release(rs[0])
			o.wantInFlight(0)
			if rec := o.table()[rs[0].ID]; rec.Takeovers != 4 || rec.Final || !isDue(rec) {
				t.Fatalf("given back: takeovers %d, final %v", rec.Takeovers, rec.Final)
			}
		}
	})
}

// TestDatabaseErrorIsNoCrash: the claim was written, but the answer was
// lost.
func TestDatabaseErrorIsNoCrash(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		o := open(t, nil)
		id := o.orphans(1, 2)[0]
		failures := 0
		o.s.afterClaim = func() error {
			if failures++; failures <= 10 {
				return errors.New("connection reset")
			}
			return nil
		}
		for range 10 {
			o.admit()
			time.Sleep(time.Second)
			o.wantInFlight(0)
		}
		if rec := o.table()[id]; rec.Final || rec.Takeovers != 2 {
			t.Errorf("after errors: final %v, takeovers %d; want 2 as before", rec.Final, rec.Takeovers)
		}
		o.admit()
		if rs := o.take(); len(rs) != 1 {
			t.Errorf("%d rows started, want 1", len(rs))
		}
	})
}

// TestRowsTriedAloneDoNotFillInFlightSet: what waits beyond a bound waits in
// the table.
func TestRowsTriedAloneDoNotFillInFlightSet(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		o := open(t, func(cfg *engine.Config) { cfg.Waiting = 5 })
		o.orphans(30, 2)
		done := 0
		o.admit()
		o.admit()
		o.wantInFlight(6) // one of them is under way
		for range 100 {
			rs := o.take()
			o.succeed(rs...)
			done += len(rs)
			o.admit()
		}
		o.wantInFlight(0)
		if done != 30 {
			t.Errorf("%d rows were tried, want 30", done)
		}
	})
}

func TestWaitingRowsLeaveUnclaimedAtDrain(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		o := open(t, nil)
		o.orphans(10, 1)
		o.admit()
		under := o.take()
		o.Drain()
		o.wantInFlight(len(under))
		for _, r := range under {
			o.Release(r)
		}
		o.Close()
		<-o.done
		o.wantInFlight(0)
		for _, rec := range o.table() {
			if rec.Takeovers != 1 || !isDue(rec) {
				t.Errorf("takeovers %d, due %v", rec.Takeovers, isDue(rec))
			}
		}
	})
}

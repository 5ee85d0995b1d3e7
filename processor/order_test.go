package processor_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/processor"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/transport"
)

// keyed commits n rows of a key, one after another.
func (s *tables) keyed(n int, key string, owner int64) []storage.ID {
	s.t.Helper()
	var list []storage.ID
	for range n {
		rec := record("t", owner)
		rec.Key = key
		list = append(list, s.append(rec)...)
	}
	return list
}

// wantSent compares what was sent, in order, of some rows.
func (s *sender) wantSent(want ...storage.ID) {
	s.t.Helper()
	among := map[string]bool{}
	for _, id := range want {
		among[id.String()] = true
	}
	var got []string
	for _, x := range s.b.log() {
		if among[x.id] {
			got = append(got, x.id)
		}
	}
	if len(got) != len(want) {
		s.t.Fatalf("%d were sent, want %d", len(got), len(want))
	}
	for i, id := range want {
		if got[i] != id.String() {
			s.t.Fatalf("in place %d was sent %s, want %s", i, got[i], id)
		}
	}
}

// TestOneRowPerKeyIsInFlight, and other keys do not wait for it.
func TestOneRowPerKeyIsInFlight(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newSender(t, time.Second, nil)
		slow := s.keyed(3, "slow", s.ownerID())
		s.b.set(func(b *broker) {
			b.answer = func(_ context.Context, m *transport.Message) error {
				if m.ID == slow[0].String() {
					time.Sleep(10 * time.Second)
				}
				return nil
			}
		})
		s.start()
		time.Sleep(2 * time.Second)
		quick := s.keyed(50, "quick", s.ownerID())
		time.Sleep(2 * time.Second)
		s.wantSent(append(slow[:1:1], quick...)...)
		time.Sleep(8 * time.Second)
		s.wantSent(slow...)
	})
}

// TestMoreKeysThanCapacity: the scan goes on where there was no capacity.
func TestMoreKeysThanCapacity(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newSender(t, time.Second, func(cfg *processor.DispatcherConfig) { cfg.SendWindow, cfg.BatchSize = 50, 20 })
		all := map[string][]storage.ID{}
		for i := range 500 {
			key := fmt.Sprintf("k%03d", i)
			all[key] = s.keyed(2, key, s.ownerID())
		}
		s.start()
		s.soon(10*time.Second, "1,000 rows are sent", func() bool { return len(s.b.log()) == 1000 })
		for _, list := range all {
			s.wantSent(list...)
		}
	})
}

// TestRowWaitsBehindHeadOfAnotherOwner: a row goes soon after the one before it, which another
// instance has; later than a second, within a PollInterval.
func TestRowWaitsBehindHeadOfAnotherOwner(t *testing.T) {
	t.Parallel()
	for wait, within := range map[time.Duration]time.Duration{300 * time.Millisecond: 60 * time.Millisecond, 30 * time.Second: 1100 * time.Millisecond} {
		t.Run(fmt.Sprint(wait), func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				s := newSender(t, time.Second, nil)
				other, err := s.mem.Join(t.Context(), storage.Instance{Box: storage.Outbox, Version: "v1", Lease: time.Hour})
				if err != nil {
					t.Fatal(err)
				}
				s.start()
				theirs := s.keyed(1, "k", other.Number())
				mine := s.keyed(1, "k", s.ownerID())
				s.waker.Committed(processor.Written{Owner: s.ownerID(), Keys: []string{"k"}})
				time.Sleep(wait)
				if n := len(s.b.log()); n != 0 {
					t.Fatalf("%d were sent before their turn", n)
				}
				if _, err := other.Settle(t.Context(), storage.Outcome{ID: theirs[0], Kind: storage.Succeed}); err != nil {
					t.Fatal(err)
				}
				time.Sleep(within)
				s.wantSent(mine...)
			})
		})
	}
}

// TestOnlyHeadOfDeadInstanceIsClaimed: the rows behind it were not tried.
func TestOnlyHeadOfDeadInstanceIsClaimed(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newSender(t, time.Second, nil)
		m, err := s.mem.Join(t.Context(), storage.Instance{Box: storage.Outbox, Version: "v1", Lease: time.Second})
		if err != nil {
			t.Fatal(err)
		}
		list := s.keyed(100, "k", m.Number())
		s.start()
		time.Sleep(4 * time.Second)
		s.wantSent(list...)
		if s.claimed != 1 {
			t.Errorf("%d rows were claimed, want the first one alone", s.claimed)
		}
	})
}

// TestAFailedRowIsTriedWhenItIsDue, and holds up its key until it is final.
func TestAFailedRowIsTriedWhenItIsDue(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newSender(t, time.Second, nil)
		list := s.keyed(2, "k", s.ownerID())
		var tries []time.Duration
		begun := time.Now()
		s.b.set(func(b *broker) {
			b.answer = func(_ context.Context, m *transport.Message) error {
				if m.ID == list[0].String() {
					tries = append(tries, time.Since(begun).Truncate(time.Second))
					return transport.ErrRejected
				}
				return nil
			}
		})
		s.start()
		time.Sleep(25 * time.Second)
		synctest.Wait()
		if len(tries) != 3 || tries[1] != 10*time.Second || tries[2] != 20*time.Second {
			t.Errorf("tries after %v", tries)
		}
		if row := s.row(list[1]); row.Status != storage.Succeeded {
			t.Errorf("the next one is %v", row.Status)
		}
		if len(s.callbacks()) != 1 {
			t.Errorf("%d callbacks were made", len(s.callbacks()))
		}
	})
}

func TestBusyKeyIsReadAhead(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newSender(t, time.Second, nil)
		list := s.keyed(160, "k", s.ownerID())
		s.start()
		time.Sleep(500 * time.Millisecond)
		s.wantSent(list...)
		if n := len(s.seen()); n > 20 {
			t.Errorf("%d reads for %d rows", n, len(list))
		}
	})
}

func TestKeyRunsAreReadAhead(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newSender(t, time.Second, func(cfg *processor.DispatcherConfig) { cfg.KeyRun = 5 })
		list := s.keyed(803, "k", s.ownerID())
		s.start()
		time.Sleep(500 * time.Millisecond)
		s.wantSent(list...)
		if n := len(s.seen()); n > 20 {
			t.Errorf("%d reads for %d rows", n, len(list))
		}
	})
}

// TestReadAheadWaitsForEveryEarlierRow: the rows in memory do not start behind one that
// waits for a retry, belongs to another instance, or was lost to one while being sent.
func TestReadAheadWaitsForEveryEarlierRow(t *testing.T) {
	t.Parallel()
	for _, obstacle := range []string{"retry", "foreign", "lost"} {
		t.Run(obstacle, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				s := newSender(t, time.Second, nil)
				other, err := s.mem.Join(t.Context(), storage.Instance{Box: storage.Outbox, Version: "v1", Lease: time.Hour})
				if err != nil {
					t.Fatal(err)
				}
				owner := s.ownerID()
				if obstacle == "foreign" {
					owner = other.Number()
				}
				before, middle, behind := s.keyed(3, "k", s.ownerID()), s.keyed(1, "k", owner), s.keyed(3, "k", s.ownerID())
				s.b.set(func(b *broker) {
					b.answer = func(ctx context.Context, m *transport.Message) error {
						if m.ID == behind[0].String() {
							t.Error("a row overtook an unfinished one")
						}
						if m.ID != middle[0].String() {
							return nil
						}
						if obstacle == "retry" {
							return transport.ErrRejected
						}
						left := s.lastJoined.Leave(ctx)
						_, err := other.TakeOver(ctx, storage.Query{IDs: middle})
						return errors.Join(left, err)
					}
				})
				s.start()
				time.Sleep(3 * time.Second)
				s.wantSent(before...)
			})
		})
	}
}

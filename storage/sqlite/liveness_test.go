package sqlite_test

import (
	"errors"
	"testing"
	"time"

	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/storage/internal/sqltest"
)

func joinFor(tb testing.TB, s *gormstore.Store, lease time.Duration) storage.Member {
	tb.Helper()
	m, err := s.Join(tb.Context(), storage.Instance{Box: storage.Outbox, Version: sqltest.Version, Lease: lease})
	must(tb, err)
	return m
}

// TestStalledHeartbeatExpires although the database's clock says that
// it lives for long: it may have been set back.
func TestStalledHeartbeatExpires(t *testing.T) {
	t.Parallel()
	s := newStore(t)
	dead, heir := joinFor(t, s, 30*time.Millisecond), joinFor(t, s, time.Minute)
	sqltest.Publish(t, s, sqltest.Outgoing(dead.Number()))
	must(t, s.DB().Exec("UPDATE cap_instances SET beat_at = beat_at + 86400000000 WHERE number = ?", dead.Number()).Error)
	start := time.Now()
	var got []*storage.Record
	testwait.Eventually(t, "its row is taken over", func() bool {
		var err error
		got, err = heir.TakeOver(t.Context(), sqltest.OutboxQuery(5))
		must(t, err)
		return len(got) > 0
	})
	if got[0].Takeovers != 1 {
		t.Errorf("takeovers %d", got[0].Takeovers)
	}
	if d := time.Since(start); d < 30*time.Millisecond {
		t.Errorf("declared dead after %v", d)
	}
	if err := dead.Beat(t.Context()); !errors.Is(err, storage.ErrLost) {
		t.Errorf("the dead beats: %v", err)
	}
	must(t, dead.Leave(t.Context()))
	if n := sqltest.Count(t, s, "SELECT died FROM cap_instances WHERE number = ?", dead.Number()); n != 1 {
		t.Error("leaving changed a death")
	}
}

// TestAdvancingHeartbeatKeepsLease, even where the database's clock was set back.
func TestAdvancingHeartbeatKeepsLease(t *testing.T) {
	t.Parallel()
	testenv.Slow(t)
	s := newStore(t)
	heir := joinFor(t, s, time.Hour)
	for !livesOn(t, s, heir) { //nolint:revive // once more
	}
}

// livesOn has a member beat for two leases. It reports false when a beat came too late:
// too slow a machine.
func livesOn(t *testing.T, s *gormstore.Store, heir storage.Member) bool {
	t.Helper()
	const lease, tick = time.Second, 5 * time.Millisecond
	beaten := time.Now()
	alive := joinFor(t, s, lease)
	sqltest.Publish(t, s, sqltest.Outgoing(alive.Number()))
	for range 4 {
		until, lost := time.Now().Add(lease/2), false
		testwait.Eventually(t, "half a lease is over", func() bool {
			got, err := heir.TakeOver(t.Context(), sqltest.OutboxQuery(5))
			must(t, err)
			if lost = len(got) > 0; lost && time.Since(beaten) < lease-tick {
				t.Fatal("a live member's row was taken over")
			}
			return lost || time.Now().After(until)
		})
		if lost {
			return false
		}
		beaten = time.Now()
		must(t, alive.Beat(t.Context()))
		must(t, s.DB().Exec("UPDATE cap_instances SET beat_at = beat_at + ? WHERE number = ?", int64(3600000000), alive.Number()).Error)
	}
	return true
}

// TestMemberWithoutLeaseTakesNothing over.
func TestMemberWithoutLeaseTakesNothing(t *testing.T) {
	t.Parallel()
	s := newStore(t)
	ended, expired := joinFor(t, s, time.Minute), joinFor(t, s, time.Minute)
	sqltest.Publish(t, s, sqltest.Outgoing(0))
	must(t, ended.Leave(t.Context()))
	must(t, s.DB().Exec("UPDATE cap_instances SET beat_at = 1 WHERE number = ?", expired.Number()).Error)
	for _, m := range []storage.Member{ended, expired} {
		if got, err := m.TakeOver(t.Context(), sqltest.OutboxQuery(5)); !errors.Is(err, storage.ErrLost) || len(got) > 0 {
			t.Error(got, err)
		}
	}
	must(t, expired.Beat(t.Context()))
	if got, err := expired.TakeOver(t.Context(), sqltest.OutboxQuery(5)); err != nil || len(got) != 1 {
		t.Error(got, err)
	}
}

func TestOwnerWhoseHeartbeatIsGoneDidNotDie(t *testing.T) {
	t.Parallel()
	s := newStore(t)
	gone, heir := joinFor(t, s, time.Minute), joinFor(t, s, time.Minute)
	sqltest.Publish(t, s, sqltest.Outgoing(gone.Number()))
	must(t, gone.Leave(t.Context()))
	must(t, s.DB().Exec("UPDATE cap_instances SET ended_at = 1 WHERE number = ?", gone.Number()).Error)
	_, err := s.Purge(t.Context(), storage.Purge{Box: storage.Outbox, Version: sqltest.Version, Limit: 1})
	must(t, err)
	if n := sqltest.Count(t, s, "SELECT count(*) FROM cap_instances"); n != 1 {
		t.Errorf("%d heartbeats", n)
	}
	if got, err := heir.TakeOver(t.Context(), sqltest.OutboxQuery(5)); err != nil || len(got) != 1 || got[0].Takeovers != 0 {
		t.Error(got, err)
	}
}

func TestIdleTakeOverDoesNotNeedTheWritingConnection(t *testing.T) {
	t.Parallel()
	s := newStore(t)
	a, b := joinFor(t, s, time.Minute), joinFor(t, s, time.Minute)
	sqltest.Publish(t, s, sqltest.Outgoing(a.Number()))
	tx := s.DB().Begin()
	must(t, tx.Error)
	for _, q := range []storage.Query{sqltest.OutboxQuery(5), {IDs: []storage.ID{{1}}}} {
		if got, err := b.TakeOver(t.Context(), q); err != nil || len(got) > 0 {
			t.Error(got, err)
		}
		sqltest.Due(t, a, q)
	}
	must(t, tx.Rollback().Error)
}

// TestManyOwnersAndQueues: more than fit into a statement.
func TestManyOwnersAndQueues(t *testing.T) {
	t.Parallel()
	s := newStore(t, normal)
	var q storage.Query
	var recs []*storage.Record
	for i := range 40 {
		sub := time.Duration(i).String()
		q.Lanes = append(q.Lanes, storage.Lane{Group: "g", Subscriber: sub, Limit: 2})
		for j := range 3 {
			r := sqltest.Incoming(time.Duration(j).String())
			r.Subscriber = sub
			recs = append(recs, r)
		}
	}
	a, heir := sqltest.Join(t, s, storage.Inbox), sqltest.Join(t, s, storage.Inbox)
	fresh, err := a.Accept(t.Context(), recs...)
	must(t, err)
	if len(fresh) != len(recs) {
		t.Fatalf("%d inserted", len(fresh))
	}
	if got := sqltest.Due(t, a, q); len(got) != 80 {
		t.Errorf("%d rows are due", len(got))
	}
	must(t, s.DB().Exec("UPDATE cap_received SET owner = 1 + seq % 7").Error)
	for _, want := range []int{80, 40, 0} {
		got, err := heir.TakeOver(t.Context(), q)
		must(t, err)
		if len(got) != want {
			t.Errorf("%d rows taken over, want %d", len(got), want)
		}
	}
}

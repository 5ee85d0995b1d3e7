package mysql_test

import (
	"strconv"
	"sync"
	"testing"
	"time"

	"github.com/capbus/gocap/internal/message/ids"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/storage/internal/sqltest"
)

// TestOverlappingBatches of eight who accept, settle and purge at once: no
// error, and each message is new to one of them.
func TestOverlappingBatches(t *testing.T) {
	t.Parallel()
	const accepters, messages, rounds = 8, 60, 6
	s := newStore(t)
	fresh := make([]map[string]int, accepters)
	var wg sync.WaitGroup
	for i := range accepters {
		m := sqltest.Join(t, s, storage.Inbox)
		fresh[i] = map[string]int{}
		wg.Go(func() {
			for round := range rounds {
				if err := acceptAndSettle(t, m, i, round*messages, messages, fresh[i]); err != nil {
					t.Error(err)
					return
				}
				err := patiently(func() error {
					_, err := s.Purge(t.Context(), storage.Purge{Box: storage.Inbox, Version: sqltest.Version, Limit: 50})
					return err
				})
				if err != nil {
					t.Error(err)
				}
			}
		})
	}
	wg.Wait()
	times := map[string]int{}
	for _, f := range fresh {
		for id, n := range f {
			times[id] += n
		}
	}
	for id, n := range times {
		if n != 1 {
			t.Errorf("message %s was new %d times", id, n)
		}
	}
	if len(times) != messages*rounds {
		t.Errorf("%d messages were new, want %d", len(times), messages*rounds)
	}
}

// acceptAndSettle takes the messages in another order than the others do.
func acceptAndSettle(t *testing.T, m storage.Member, who, first, n int, fresh map[string]int) error {
	t.Helper()
	var recs []*storage.Record
	for j := range n {
		recs = append(recs, sqltest.Incoming(strconv.Itoa(first+(j*7+who*11)%n)))
	}
	var got []*storage.Record
	err := patiently(func() (err error) {
		got, err = m.Accept(t.Context(), recs...)
		return err
	})
	if err != nil {
		return err
	}
	var outcomes []storage.Outcome
	for k, r := range got {
		fresh[r.MessageID]++
		o := storage.Outcome{ID: r.ID, Kind: storage.Succeed, After: time.Hour}
		if k%3 == 0 {
			o = storage.Outcome{ID: r.ID, Kind: storage.Retry, Attempt: 1, Error: "no"}
		}
		outcomes = append(outcomes, o)
	}
	return patiently(func() error {
		_, err := m.Settle(t.Context(), outcomes...)
		return err
	})
}

// TestManyDeadOwners, and instances of other versions between them, are found.
func TestManyDeadOwners(t *testing.T) {
	t.Parallel()
	s := newStore(t)
	m := sqltest.Join(t, s, storage.Outbox)
	var recs []*storage.Record
	for i := range 90 {
		in := storage.Instance{Box: storage.Outbox, Version: sqltest.Version, Lease: time.Hour}
		if i%3 == 0 {
			in.Version = "v2"
		}
		other, err := s.Join(t.Context(), in)
		must(t, err)
		rec := sqltest.Outgoing(other.Number())
		if i%3 == 1 {
			must(t, other.Leave(t.Context()))
			recs = append(recs, rec)
		}
		sqltest.Publish(t, s, rec)
	}
	recs = append(recs, sqltest.Outgoing(ids.Number()), sqltest.Outgoing(0)) // one row of a removed owner, one unowned
	sqltest.Publish(t, s, recs[len(recs)-2:]...)
	got, err := m.TakeOver(t.Context(), sqltest.OutboxQuery(200))
	must(t, err)
	if len(got) != len(recs) {
		t.Errorf("%d rows were taken over, want %d", len(got), len(recs))
	}
}

// TestTwoJoinAtOnce with different destinations: one is refused.
func TestTwoJoinAtOnce(t *testing.T) {
	t.Parallel()
	s := newStore(t)
	for round := range 10 {
		errs := make([]error, 4)
		var wg sync.WaitGroup
		for i := range errs {
			wg.Go(func() { errs[i] = joinAs(t, s, "v"+strconv.Itoa(round), "exchange-"+strconv.Itoa(i)) })
		}
		wg.Wait()
		joined := 0
		for _, err := range errs {
			if err == nil {
				joined++
			}
		}
		if joined != 1 {
			t.Errorf("%d of four with different destinations have joined: %v", joined, errs)
		}
	}
}

func joinAs(t *testing.T, s *gormstore.Store, version, destination string) error {
	t.Helper()
	_, err := s.Join(t.Context(), storage.Instance{
		Box: storage.Outbox, Version: version, Lease: time.Minute, Transport: "rabbitmq", Destination: destination,
	})
	return err
}

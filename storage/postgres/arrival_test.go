package postgres_test

import (
	"slices"
	"strconv"
	"testing"

	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/internal/sqltest"
	"github.com/capbus/gocap/storage/postgres"
)

func TestRejectedRowKeepsTheOthersInTheirOrderOfArrival(t *testing.T) {
	t.Parallel()
	s := newStore(t, postgres.Config{})
	sqltest.Exec(t, s, `ALTER TABLE cap_received ADD CHECK (message_id <> '3' OR last_error <> '')`)
	m := sqltest.Join(t, s, storage.Inbox)
	var recs []*storage.Record
	for _, id := range []string{"5", "4", "3", "2", "1"} {
		recs = append(recs, sqltest.Incoming(id))
	}
	_, err := m.Accept(t.Context(), recs...)
	must(t, err)
	var got []string
	for _, r := range sqltest.Due(t, m, sqltest.InboxQuery(10)) {
		if r.Status == storage.Scheduled {
			got = append(got, r.MessageID)
		}
	}
	if want := []string{"5", "4", "2", "1"}; !slices.Equal(got, want) {
		t.Errorf("got %v, want %v", got, want)
	}
}

func TestRowsOfSeveralSubscriptionsAreDueInTheirOrderOfArrival(t *testing.T) {
	t.Parallel()
	s := newStore(t, postgres.Config{})
	var recs []*storage.Record
	for i, subscriber := range []string{"b", "b", "a", "c", "a"} {
		r := sqltest.Incoming(strconv.Itoa(i))
		r.Subscriber = subscriber
		recs = append(recs, r)
	}
	_, err := sqltest.Join(t, s, storage.Inbox).Accept(t.Context(), recs...)
	must(t, err)
	var got string
	must(t, sqltest.Pool(t, s).QueryRowContext(t.Context(), `SELECT string_agg(message_id, '' ORDER BY due_at, seq) FROM cap_received`).Scan(&got))
	if got != "01234" {
		t.Errorf("the rows are due in the order %s, want 01234", got)
	}
}

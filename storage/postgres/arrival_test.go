package postgres_test

import (
	"slices"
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

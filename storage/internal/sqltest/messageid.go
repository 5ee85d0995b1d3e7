package sqltest

import (
	"testing"

	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore"
)

// ManyRows is more than one List call scans.
const ManyRows = 21_000

// FindsMessagesAtOnce expects the message ids "1" to ManyRows in the inbox, in that order, each in one row.
// It checks that a search for an id needs no second page.
func FindsMessagesAtOnce(t *testing.T, s *gormstore.Store) {
	t.Helper()
	for id, want := range map[string]int{"1": 1, "999": 1, "1000": 1, "unknown": 0} {
		l, err := s.List(t.Context(), storage.Filter{Box: storage.Inbox, MessageID: id}, storage.Page{Limit: 5})
		if err != nil || len(l.Rows) != want || l.Next != 0 {
			t.Errorf("message %s: %d rows, want %d; next page %d; %v", id, len(l.Rows), want, l.Next, err)
		}
	}
}

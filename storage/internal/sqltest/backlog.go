package sqltest

import (
	"strconv"
	"testing"

	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore"
)

// BacklogRows is the size of the outbox that ListsLargeBacklog needs.
const BacklogRows = 100_000

// InBacklog is the condition for the unfinished rows among the numbers i from 1 to BacklogRows. They are
// too many to sort, and the oldest lies between more finished rows than one call scans.
const InBacklog = "(i = 25000 OR i > 89500)"

// ListsLargeBacklog checks that a listing finds every unfinished row and skips the finished ones. Each row's topic is its number.
func ListsLargeBacklog(t *testing.T, s *gormstore.Store) {
	t.Helper()
	const (
		oldestRow, unfinished = 25_000, 10_501
		mostCalls             = 13 // the rows fill 11 pages, and each long gap costs one more
	)
	f := storage.Filter{Box: storage.Outbox, States: []storage.State{storage.StateScheduled, storage.StateRetrying}}
	bounded, err := s.List(t.Context(), f, storage.Page{Limit: 1, Oldest: true})
	must(t, err)
	if len(bounded.Rows) > 0 || bounded.Next == 0 {
		t.Errorf("without SkipFinished, the first page is %+v, want an empty one with a cursor", bounded)
	}
	first, err := s.List(t.Context(), f, storage.Page{Limit: 1, Oldest: true, SkipFinished: true})
	must(t, err)
	if len(first.Rows) != 1 || first.Rows[0].Topic != strconv.Itoa(oldestRow) {
		t.Fatalf("the first page is %+v, want the oldest unfinished row", first)
	}
	for _, oldest := range []bool{true, false} {
		var calls, rows int
		for p := (storage.Page{Limit: storage.MaxPage, Oldest: oldest, SkipFinished: true}); calls == 0 || p.After != 0; calls++ {
			l, err := s.List(t.Context(), f, p)
			must(t, err)
			rows += len(l.Rows)
			p.After = l.Next
		}
		if rows != unfinished || oldest && calls > mostCalls {
			t.Errorf("oldest first: %t: %d calls list %d rows, want %d rows", oldest, calls, rows, unfinished)
		}
	}
}

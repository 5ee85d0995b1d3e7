package adopting

import (
	"crypto/rand"
	"slices"
	"testing"
	"time"

	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/message/ids"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore"
)

// A backlog is polled by due time. The calls are small, fill a statement, and need several.
func TestBacklogKeepsTheOrderOfArrival(t *testing.T) {
	t.Parallel()
	harness.EachStore(t, func(t *testing.T, store *gormstore.Store) {
		t.Helper()
		harness.Must(t, store.Migrate(t.Context()))
		m, err := store.Join(t.Context(), storage.Instance{Box: storage.Inbox, Version: "v1", Lease: time.Hour})
		harness.Must(t, err)
		var arrived []*storage.Record
		for _, size := range []int{3, 500, 1, 700, 20, 1, 1, 1, 1, 1, 1, 1, 2000, 1} {
			for range size {
				arrived = append(arrived, &storage.Record{ID: ids.New(), Version: "v1", Group: "g", Subscriber: "s", Topic: "t", MessageID: rand.Text(), Shared: true})
			}
			_, err := m.Accept(t.Context(), arrived[len(arrived)-size:]...)
			harness.Must(t, err)
		}
		for page := range slices.Chunk(arrived, 300) {
			got, err := m.TakeOver(t.Context(), storage.Query{Lanes: []storage.Lane{{Group: "g", Subscriber: "s", Limit: 300}}})
			harness.Must(t, err)
			if !slices.EqualFunc(got, page, func(got, want *storage.Record) bool { return got.ID == want.ID && !got.Rescheduled }) {
				t.Fatalf("a poll has returned %d rows that are not the next %d in their order of arrival", len(got), len(page))
			}
		}
	})
}

package harness

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"testing"

	"gorm.io/gorm"

	"github.com/capbus/gocap/internal/testkit/testwait"
)

// Journal records what handlers received. It is safe for concurrent use.
type Journal struct {
	mu   sync.Mutex
	seen []string
}

// Add appends an entry.
func (j *Journal) Add(what string) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.seen = append(j.seen, what)
}

// Handle is a handler that adds the message body.
func (j *Journal) Handle(_ context.Context, what string) error {
	j.Add(what)
	return nil
}

// Len returns the number of entries.
func (j *Journal) Len() int {
	j.mu.Lock()
	defer j.mu.Unlock()
	return len(j.seen)
}

// Entries returns the entries in the order in which they were added.
func (j *Journal) Entries() []string {
	j.mu.Lock()
	defer j.mu.Unlock()
	return slices.Clone(j.seen)
}

// Sorted returns the entries in ascending order.
func (j *Journal) Sorted() []string {
	j.mu.Lock()
	defer j.mu.Unlock()
	return slices.Sorted(slices.Values(j.seen))
}

// Count returns how often an entry was added.
func (j *Journal) Count(what string) (n int) {
	j.mu.Lock()
	defer j.mu.Unlock()
	for _, s := range j.seen {
		if s == what {
			n++
		}
	}
	return n
}

// Wait waits for at least n entries.
func (j *Journal) Wait(tb testing.TB, n int) {
	tb.Helper()
	testwait.WhileProgressing(tb, "enough is handled", j.Len, func() bool { return j.Len() >= n })
}

// WaitFor waits until each of ids has been added.
func (j *Journal) WaitFor(tb testing.TB, ids []string) {
	tb.Helper()
	testwait.WhileProgressing(tb, fmt.Sprint("handled: ", ids), j.Len, func() bool {
		for _, id := range ids {
			if j.Count(id) == 0 {
				return false
			}
		}
		return true
	})
}

// Exactly checks that the entries are those of want, in any order.
func (j *Journal) Exactly(tb testing.TB, want []string) {
	tb.Helper()
	SameElements(tb, j.Entries(), want)
}

// WaitExactly waits until want is handled and db has no pending rows, then calls Exactly.
func (j *Journal) WaitExactly(tb testing.TB, db *gorm.DB, want []string) {
	tb.Helper()
	j.Wait(tb, len(want))
	WaitIdle(tb, db)
	j.Exactly(tb, want)
}

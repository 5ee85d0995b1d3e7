package testrig

import (
	"context"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/capbus/gocap/storage"
)

// Journal remembers what was handled, and lets a test wait for it.
type Journal struct {
	mu      sync.Mutex
	entries []string
	more    chan struct{} // closed at every entry
}

// NewJournal returns an empty journal.
func NewJournal() *Journal { return &Journal{more: make(chan struct{})} }

// Add appends an entry.
func (j *Journal) Add(entry string) {
	j.mu.Lock()
	defer j.mu.Unlock()
	j.entries = append(j.entries, entry)
	close(j.more)
	j.more = make(chan struct{})
}

// Handler adds the payload of every message.
func (j *Journal) Handler(_ context.Context, s string) error {
	j.Add(s)
	return nil
}

// All returns the entries in the order in which they were added.
func (j *Journal) All() []string {
	j.mu.Lock()
	defer j.mu.Unlock()
	return slices.Clone(j.entries)
}

// Sorted returns the entries, sorted.
func (j *Journal) Sorted() []string {
	all := j.All()
	slices.Sort(all)
	return all
}

// Wait waits for n entries.
func (j *Journal) Wait(t *testing.T, n int) []string {
	t.Helper()
	deadline := time.After(time.Minute)
	for {
		j.mu.Lock()
		entries, more := slices.Clone(j.entries), j.more
		j.mu.Unlock()
		if len(entries) >= n {
			return entries
		}
		select {
		case <-more:
		case <-deadline:
			t.Fatalf("only %d of %d entries after a minute: %v", len(entries), n, entries)
		}
	}
}

// Blocking is as Handler, but waits for release before.
func (j *Journal) Blocking(release <-chan struct{}) func(context.Context, string) error {
	return func(ctx context.Context, s string) error {
		<-release
		return j.Handler(ctx, s)
	}
}

// Batches adds each batch as one entry.
func (j *Journal) Batches(_ context.Context, batch []string) error {
	j.Add(strings.Join(batch, " "))
	return nil
}

// OnCommit adds entries if the inbox transaction commits.
func (j *Journal) OnCommit(ctx context.Context, entries ...string) error {
	tx, err := storage.TxFromContext(ctx)
	if err != nil {
		return err
	}
	notifier, _ := storage.As[storage.EndNotifier](tx)
	notifier.OnEnd(func(committed bool) {
		for _, entry := range entries {
			if committed {
				j.Add(entry)
			}
		}
	})
	return nil
}

// Want checks the entries and their order.
func (j *Journal) Want(t *testing.T, want ...string) {
	t.Helper()
	if got := j.All(); !slices.Equal(got, want) {
		t.Errorf("handled %q, want %q", got, want)
	}
}

// Taking returns a handler that needs d for each message.
func (j *Journal) Taking(d time.Duration) func(context.Context, string) error {
	return func(ctx context.Context, s string) error {
		select {
		case <-time.After(d):
			return j.Handler(ctx, s)
		case <-ctx.Done():
			return ctx.Err()
		}
	}
}

// WantNumbers checks that each was handled once, and after the previous one of its key.
func WantNumbers(t *testing.T, j *Journal, n, keys int) {
	t.Helper()
	seen := map[int]bool{}
	for _, s := range j.All() {
		i, _ := strconv.Atoi(s)
		if seen[i] || keys > 0 && i >= keys && !seen[i-keys] {
			t.Fatalf("%d was handled twice or too early", i)
		}
		seen[i] = true
	}
	if len(seen) != n {
		t.Fatalf("%d of %d messages handled", len(seen), n)
	}
}

// Is is like Want, but ends the test if the entries differ.
func (j *Journal) Is(t *testing.T, want ...string) {
	t.Helper()
	if got := j.All(); !slices.Equal(got, want) {
		t.Fatalf("handled %q, want %q", got, want)
	}
}

package torture

import (
	"context"
	"strconv"
	"strings"

	"github.com/capbus/gocap/storage"
)

// The notes of rows that a process has left to the others.
const (
	sharedOnArrival = "shared-on-arrival"
	sharedLater     = "shared-later"
)

func (m *watchedMember) Accept(ctx context.Context, recs ...*storage.Record) ([]*storage.Record, error) {
	fresh, err := m.Member.Accept(ctx, recs...)
	for _, rec := range fresh {
		if rec.Shared {
			m.c.notes.add(sharedOnArrival, "1")
		}
	}
	return fresh, err
}

func (m *watchedMember) Share(ctx context.Context, ids ...storage.ID) error {
	m.c.notes.add(sharedLater, strconv.Itoa(len(ids)))
	return m.Member.(storage.Sharer).Share(ctx, ids...)
}

func (m *watchedMember) Backlog(ctx context.Context, q storage.BacklogQuery) (int, error) {
	return m.Member.(storage.Sharer).Backlog(ctx, q)
}

// countShared sums the notes of shared rows by kind.
func countShared(lives []life) map[string]int {
	sums := map[string]int{}
	for _, l := range lives {
		for _, line := range l.Lines {
			if words := strings.Fields(line); len(words) == 3 && (words[1] == sharedOnArrival || words[1] == sharedLater) {
				n, _ := strconv.Atoi(words[2])
				sums[words[1]] += n
			}
		}
	}
	return sums
}

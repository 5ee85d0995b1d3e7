package fanout

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"time"

	"github.com/capbus/gocap/internal/ids"
	"github.com/capbus/gocap/storage"
)

// A feed lists the recent rows of one subscription. Each of its entries is a page of row ids, to which
// one writer appends. A reader remembers the length of each page, so neither the order of commits nor the
// clocks of instances matter. The layout is part of the stored format.
type feed struct {
	tables Tables
	kind   string

	mu   sync.Mutex
	open []page // that no call is writing
}

const (
	feedRetention = time.Minute
	// A page is written for pageTime at most, so that it cannot expire and return.
	pageTime  = 10 * time.Second
	pageBytes = 64 * len(storage.ID{})
	maxPages  = 5000
)

type page struct {
	storage.Entry

	created time.Time
}

func newFeed(t Tables, identity ...string) *feed {
	sum := ids.Derived(identity...)
	return &feed{tables: t, kind: fmt.Sprintf("feed%x", sum[8:])}
}

// append abandons a page after an error, because that write could still replace a later one.
func (f *feed) append(ctx context.Context, row storage.ID) error {
	p := f.take()
	p.Value = append(p.Value, row[:]...)
	err := f.tables.put(ctx, p.Entry, feedRetention)
	if err == nil && len(p.Value) < pageBytes {
		f.mu.Lock()
		defer f.mu.Unlock()
		f.open = append(f.open, p)
	}
	return err
}

func (f *feed) take() (p page) {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.open = slices.DeleteFunc(f.open, func(p page) bool { return time.Since(p.created) > pageTime }); len(f.open) > 0 {
		p, f.open = f.open[0], f.open[1:]
		return p
	}
	return page{storage.Entry{Kind: f.kind, Name: storage.ID(ids.New()).String()}, time.Now()}
}

// cursor is how far an instance has read a feed.
type cursor struct {
	at    time.Time // when the read began
	pages map[string]pageMark
}

type pageMark struct {
	bytes int
	seen  time.Time
}

// stale reports whether a page may have expired unread. Only the wall clock runs while a machine is suspended.
func (c cursor) stale() bool {
	return max(time.Since(c.at), time.Since(c.at.Round(0))) > feedRetention/2
}

// read returns the rows that were appended after a cursor. complete is false if there may be more.
func (f *feed) read(ctx context.Context, after cursor) (rows []storage.ID, next cursor, complete bool, err error) {
	next = cursor{time.Now(), map[string]pageMark{}}
	entries, err := f.tables.entries(ctx, storage.EntryQuery{Kind: f.kind, Limit: maxPages})
	for name, mark := range after.pages {
		if time.Since(mark.seen) <= pageTime { // it can return if the database's clock has jumped
			next.pages[name] = mark
		}
	}
	for _, e := range slices.Backward(entries) {
		rows = append(rows, rowIDs(e.Value[min(after.pages[e.Name].bytes, len(e.Value)):])...)
		next.pages[e.Name] = pageMark{len(e.Value), next.at}
	}
	return rows, next, len(entries) < maxPages && !after.stale(), err
}

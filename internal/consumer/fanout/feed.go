package fanout

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/capbus/gocap/internal/message/ids"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/transport"
)

// A feed lists the recent rows of one group. Each of its entries is a page of row ids, to which
// one writer appends. A page is named by an id and the topic of the writer's subscription, and is read by every
// subscription that can match its rows: during a rollout, the receiver may not have the reader's subscription.
// A reader remembers the length of each page, so neither the order of commits nor the
// clocks of instances matter. The layout is part of the stored format.
type feed struct {
	tables Tables
	kind   string
	topic  string // or pattern

	mu   sync.Mutex
	open []page // that no call is writing
}

const (
	feedRetention = time.Minute
	// A page is written for pageTime at most, so that it cannot expire and return.
	pageTime  = 10 * time.Second
	pageBytes = 64 * len(storage.ID{})
	maxPages  = 5000
	// maxPageTopic leaves space for the id in the name of a page.
	maxPageTopic = 200
)

type page struct {
	storage.Entry

	created time.Time
}

func newFeed(t Tables, group, topic string) *feed {
	if len(topic) > maxPageTopic {
		topic = "#"
	}
	sum := ids.Derived(group)
	return &feed{tables: t, kind: fmt.Sprintf("feed%x", sum[8:]), topic: topic}
}

// mayMatch reports whether a page can have rows of the feed's topic.
func (f *feed) mayMatch(pageName string) bool {
	_, topic, _ := strings.Cut(pageName, " ")
	return transport.Match(f.topic, topic) || transport.Match(topic, f.topic) || transport.IsPattern(topic) && transport.IsPattern(f.topic)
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
		p = f.open[0]
		f.open = f.open[1:]
		return p
	}
	return page{storage.Entry{Kind: f.kind, Name: storage.ID(ids.New()).String() + " " + f.topic}, time.Now()}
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
		if !f.mayMatch(e.Name) {
			continue
		}
		rows = append(rows, rowIDs(e.Value[min(after.pages[e.Name].bytes, len(e.Value)):])...)
		next.pages[e.Name] = pageMark{len(e.Value), next.at}
	}
	return rows, next, len(entries) < maxPages && !after.stale(), err
}

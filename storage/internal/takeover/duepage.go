package takeover

import (
	"slices"
	"strings"
	"time"

	"github.com/capbus/gocap/storage"
)

// CallbackBeyond is the wait above which storage.HeldAt reports a pending failure callback.
const CallbackBeyond = 230 * 365 * 24 * time.Hour

// DuePage returns the page for a query with DueWithin. keys belong to the first q.Limit rows after
// q.After, in key order, that are due within q.DueWithin or beyond CallbackBeyond. Filtering rows
// is much cheaper than an index lookup per key. read is Member.Heads.
func DuePage(q storage.HeadQuery, keys []string, read func(storage.HeadQuery) ([]storage.Head, error)) ([]storage.Head, error) {
	if len(keys) == 0 {
		return nil, nil
	}
	more, last := len(keys) >= q.Limit, keys[len(keys)-1]
	heads, err := read(storage.HeadQuery{Group: q.Group, Subscriber: q.Subscriber, Keys: slices.Compact(keys)})
	slices.SortFunc(heads, func(a, b storage.Head) int { return strings.Compare(a.Key, b.Key) })
	if err != nil || !more || len(heads) >= q.Limit {
		return heads, err
	}
	// A short page would be the last one. Lookups fill it, because they skip the rows behind a head.
	rest, err := read(storage.HeadQuery{Group: q.Group, Subscriber: q.Subscriber, After: last, Limit: q.Limit - len(heads)})
	return append(heads, rest...), err
}

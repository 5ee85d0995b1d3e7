package consumer

import (
	"maps"
	"slices"
	"sync"
	"sync/atomic"

	"github.com/capbus/gocap/internal/engine"
	"github.com/capbus/gocap/storage"
)

// load counts the rows that a subscription has in flight. It is safe for concurrent use.
type load struct {
	version string // the bus's own
	total   *totalLoad

	fresh         atomic.Int64 // rows from the transport
	polled, keyed atomic.Int64 // rows from a poll, without a key and with one
	otherVersions atomic.Int64 // those of polled and keyed that belong to additional versions

	mu   sync.Mutex
	rows map[storage.ID]int64 // nil unless the bus has tenants
}

// totalLoad is the sum for the subscriptions that share a memory limit.
type totalLoad struct {
	fresh atomic.Int64
	bytes atomic.Int64 // of headers and bodies
}

// enter counts a row that is now in flight. fresh means that it came from the transport.
func (l *load) enter(rec *storage.Record, fresh bool) { l.add(rec, fresh, 1) }

// leave undoes enter.
func (l *load) leave(rec *storage.Record, fresh bool) { l.add(rec, fresh, -1) }

func (l *load) add(rec *storage.Record, fresh bool, n int64) {
	l.total.bytes.Add(n * engine.Size(rec))
	switch {
	case fresh:
		l.fresh.Add(n)
		l.total.fresh.Add(n)
	case rec.Key != "":
		l.keyed.Add(n)
	default:
		l.polled.Add(n)
	}
	if !fresh && rec.Version != l.version {
		l.otherVersions.Add(n)
	}
	if l.rows != nil {
		l.mu.Lock()
		defer l.mu.Unlock()
		if l.rows[rec.ID] += n; l.rows[rec.ID] == 0 { // a row can enter again just before it has left
			delete(l.rows, rec.ID)
		}
	}
}

// ids returns the rows in flight, if the bus has tenants.
func (l *load) ids() []storage.ID {
	l.mu.Lock()
	defer l.mu.Unlock()
	return slices.Collect(maps.Keys(l.rows))
}

// Package reservation keeps a record of the rows that an operator's retry has reserved, so that others can
// restore them if that process dies.
package reservation

import (
	"context"
	"fmt"
	"strconv"
	"sync"
	"time"

	"github.com/capbus/gocap/internal/metadata"
	"github.com/capbus/gocap/internal/util/backoff"
	"github.com/capbus/gocap/storage"
)

// The kinds of entries. They are part of the stored format.
const (
	leaseKind = "retry-lease"
	partKind  = "retry-part"
)

const (
	// Lease is how long a reservation outlives its process. A lease that ends too early does no harm, because only
	// rows that still have the mark are requeued.
	Lease = 15 * time.Second
	// cleanupTimeout bounds each statement of Close.
	cleanupTimeout = 5 * time.Second
)

// part is the stored record of at most storage.MaxPage reserved rows.
type part struct {
	Name  string      `json:"name"`
	Lease string      `json:"lease"`
	Box   storage.Box `json:"box"`
	Mark  time.Time   `json:"mark"`
	// Expiries has the expiry of each row, in Unix microseconds, by its id.
	Expiries map[string]int64 `json:"expiries"`
	// Restored is set once the rows were restored. The entry then expires.
	Restored bool `json:"restored,omitempty"`
}

func (p part) reservation() (storage.Reservation, error) {
	r := storage.Reservation{Box: p.Box, Mark: p.Mark}
	for text, expiry := range p.Expiries {
		id, err := storage.ParseID(text)
		if err != nil {
			return r, fmt.Errorf("metadata entry %s %q is damaged: %w", partKind, p.Name, err)
		}
		r.Rows = append(r.Rows, storage.ReservedRow{ID: id, ExpiresAt: time.UnixMicro(expiry)})
	}
	return r, nil
}

// Batch is a reservation that ends in parts. It is used by one goroutine, which must call Close.
type Batch struct {
	store   storage.Storage
	box     storage.Box
	mark    time.Time
	parts   [][]storage.ReservedRow // nil once a part has ended
	certain bool                    // Reserve has returned without an error, so no statement of it is under way

	stopRenewing context.CancelFunc
	renewing     sync.WaitGroup
}

// New returns a batch of parts with at most storage.MaxPage rows each. It does not connect.
func New(store storage.Storage, box storage.Box, parts [][]storage.ReservedRow) *Batch {
	return &Batch{store: store, box: box, mark: storage.NewMark(), parts: parts}
}

// Has reports whether a row, as it was read, is reserved by this batch.
func (b *Batch) Has(row *storage.Row) bool { return row.Reserved() && row.Position.DueAt.Equal(b.mark) }

func (b *Batch) leaseName() string { return strconv.FormatInt(b.mark.UnixMilli(), 36) }

func (b *Batch) partName(i int) string { return b.leaseName() + "-" + strconv.Itoa(i) }

// Reserve records the rows, and then reserves those that match f.
func (b *Batch) Reserve(ctx context.Context, f storage.Filter) error {
	if err := b.renew(ctx); err != nil {
		return err
	}
	renewal, stop := context.WithCancel(ctx)
	b.stopRenewing = stop
	b.renewing.Go(func() {
		for backoff.Sleep(renewal, Lease/3) {
			_ = b.renew(renewal) // see Lease
		}
	})
	all := storage.Reservation{Box: b.box, Mark: b.mark}
	for i, rows := range b.parts {
		if len(rows) == 0 {
			continue
		}
		p := part{Name: b.partName(i), Lease: b.leaseName(), Box: b.box, Mark: b.mark, Expiries: make(map[string]int64, len(rows))}
		for _, row := range rows {
			p.Expiries[row.ID.String()] = row.ExpiresAt.UnixMicro()
		}
		if err := metadata.Open[part](b.store, partKind).Put(ctx, p.Name, p, 0); err != nil {
			return err
		}
		all.Rows = append(all.Rows, rows...)
	}
	err := b.store.Reserve(ctx, all, f)
	b.certain = err == nil
	return err
}

func (b *Batch) renew(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, Lease)
	defer cancel()
	return b.store.PutEntry(ctx, storage.Entry{Kind: leaseKind, Name: b.leaseName(), Value: []byte("{}")}, Lease)
}

// End requeues some rows of a part, and restores the others. It returns the ids of those that it has requeued.
func (b *Batch) End(ctx context.Context, i int, requeue []storage.ID) ([]storage.ID, error) {
	if len(b.parts[i]) == 0 {
		return nil, nil
	}
	requeued, err := b.store.EndReservation(ctx, storage.Reservation{Box: b.box, Mark: b.mark, Rows: b.parts[i]}, requeue)
	if err != nil {
		return nil, err
	}
	b.parts[i] = nil
	if b.certain {
		_ = b.store.DeleteEntry(ctx, partKind, b.partName(i)) // Recover removes what is left
	}
	return requeued, nil
}

// Close restores the rows of the parts that have not ended, even if ctx has. What fails is left to Recover.
func (b *Batch) Close(ctx context.Context) {
	if b.stopRenewing == nil {
		return
	}
	b.stopRenewing()
	b.renewing.Wait()
	bounded := func(statement func(context.Context) error) error {
		ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), cleanupTimeout)
		defer cancel()
		return statement(ctx)
	}
	for i := range b.parts {
		err := bounded(func(ctx context.Context) error {
			_, err := b.End(ctx, i, nil)
			return err
		})
		if err != nil {
			break
		}
	}
	_ = bounded(func(ctx context.Context) error { return b.store.DeleteEntry(ctx, leaseKind, b.leaseName()) })
}

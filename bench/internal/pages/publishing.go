package pages

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore"
)

// withoutMetadata makes a bus report nothing.
type withoutMetadata struct{ *gormstore.Store }

func (withoutMetadata) PutEntry(context.Context, storage.Entry, time.Duration) error {
	return storage.ErrNoMetadata
}

func (withoutMetadata) Entries(context.Context, storage.EntryQuery) ([]storage.Entry, error) {
	return nil, storage.ErrNoMetadata
}

// measurePublishing compares a bus that reports and has its overview open with one that
// does neither, in alternating order.
func measurePublishing(ctx context.Context, store *gormstore.Store, rounds int) error {
	ratios := make([]float64, rounds)
	for round := range rounds {
		var published [2]int64
		for turn := range 2 {
			side := (round + turn) % 2
			err := withService(ctx, []storage.Storage{withoutMetadata{store}, store}[side], func(bus *cap.Bus, d http.Handler) (err error) {
				var viewer sync.WaitGroup
				var viewErr error
				if side == 1 {
					viewer.Go(func() { viewErr = get(ctx, d, "") })
				}
				published[side], err = publish(ctx, bus)
				viewer.Wait()
				return errors.Join(err, viewErr)
			})
			if err != nil {
				return err
			}
		}
		ratios[round] = float64(published[1]) / float64(published[0])
	}
	slices.Sort(ratios)
	fmt.Printf("publishing with reports and an open overview, against neither: median %.3f of %.3f\n", (ratios[rounds/2]+ratios[(rounds-1)/2])/2, ratios)
	return nil
}

// publish runs eight publishers for one interval of the reports and of the overview.
func publish(ctx context.Context, bus *cap.Bus) (int64, error) {
	var count atomic.Int64
	var publishers sync.WaitGroup
	errs, body, end := make([]error, 8), strings.Repeat("x", 254), time.Now().Add(5100*time.Millisecond)
	for i := range errs {
		publishers.Go(func() {
			for errs[i] == nil && time.Now().Before(end) {
				errs[i] = bus.InTx(ctx, func(ctx context.Context, tx cap.Tx) error { return bus.Publish(ctx, tx, "live", body) })
				count.Add(1)
			}
		})
	}
	publishers.Wait()
	return count.Load(), errors.Join(errs...)
}

package dashboard

import (
	"context"
	"time"

	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/storage"
)

const (
	// scanTime limits each scan of a page, so that pages also answer quickly from a cold cache.
	scanTime = 40 * time.Millisecond
	// maxRoundTrip is the longest round trip to the database at which scanTime applies. Beyond
	// it, the limit would be spent on the network, and pages would always show very little.
	maxRoundTrip = scanTime / 8
)

// scanner returns the Operator for a page's scans, and whether it has a time limit. The
// parameter "exact" turns the limit off.
func (d *Dashboard) scanner(ctx context.Context, r *request) (_ *operator.Operator, limited bool) {
	if r.Form.Has("exact") || !d.databaseIsNear(ctx) {
		return d.op, false
	}
	return d.op.WithScanTime(scanTime), true
}

// databaseIsNear reports whether a lookup has ever been faster than maxRoundTrip. It tries
// several times, because the first may have to connect.
func (d *Dashboard) databaseIsNear(ctx context.Context) bool {
	for try := 0; try < 3 && !d.near.Load(); try++ {
		start := time.Now()
		if _, err := d.op.List(ctx, operator.Filter{Box: operator.Published, IDs: []storage.ID{{}}}, operator.Page{Limit: 1}); err != nil {
			return false // the page's own read reports it
		}
		if time.Since(start) <= maxRoundTrip {
			d.near.Store(true)
		}
	}
	return d.near.Load()
}

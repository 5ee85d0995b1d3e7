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
func (s *service) scanner(ctx context.Context, r *request) (_ *operator.Operator, limited bool) {
	if r.Form.Has("exact") || !s.databaseIsNear(ctx) {
		return s.op, false
	}
	return s.op.WithScanTime(scanTime), true
}

// scanners is scanner for all services that the user may see, and that answer.
func (r *request) scanners(ctx context.Context) (operator.Services, error) {
	ops, failed := each(ctx, r.services, func(ctx context.Context, s *service) (*operator.Operator, error) {
		op, _ := s.scanner(ctx, r)
		return op, ctx.Err()
	})
	return ops, r.report(failed)
}

// databaseIsNear reports whether a lookup has ever been faster than maxRoundTrip. It tries
// several times, because the first may have to connect.
func (s *service) databaseIsNear(ctx context.Context) bool {
	for try := 0; try < 3 && !s.near.Load(); try++ {
		start := time.Now()
		if _, err := s.op.List(ctx, operator.Filter{Box: operator.Published, IDs: []storage.ID{{}}}, operator.Page{Limit: 1}); err != nil {
			return false // the page's own read reports it
		}
		if time.Since(start) <= maxRoundTrip {
			s.near.Store(true)
		}
	}
	return s.near.Load()
}

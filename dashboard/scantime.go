package dashboard

import (
	"context"
	"sync"
	"time"

	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/storage"
)

const (
	// scanTime limits each scan of a page, so that pages also answer quickly from a cold cache.
	scanTime = 40 * time.Millisecond
	// followTime is about how long each request takes with which app.js continues a scan.
	followTime = time.Second
	// maxRoundTrip is the longest round trip to the database at which scanTime applies. Beyond
	// it, the limit would be spent on the network, and pages would always show very little.
	maxRoundTrip = scanTime / 8
	// measureTime bounds a measurement of the round trip, which precedes a page's reads, and
	// measureInterval is how long a database then counts as distant.
	measureTime, measureInterval = 200 * time.Millisecond, 30 * time.Second
	// eagerMeasurements are repeated without that interval. The first page opens connections to
	// all databases at once, which makes a near one look distant.
	eagerMeasurements = 3
)

// scanner returns the Operator for a page's scans, and whether it has a time limit. The
// parameter "exact" turns the limit off.
func (s *service) scanner(ctx context.Context, r *request) (_ *operator.Operator, limited bool) {
	if r.Form.Has("exact") || !s.databaseIsNear(ctx) {
		return s.op, false
	}
	if r.follow != "" {
		return s.op.WithScanTime(followTime), true
	}
	return s.op.WithScanTime(scanTime), true
}

// scanners is scanner for all services that the user may see.
func (r *request) scanners(ctx context.Context) operator.Services {
	ops := make(operator.Services, len(r.services))
	var measuring sync.WaitGroup
	for i, s := range r.services {
		measuring.Go(func() { ops[i], _ = s.scanner(ctx, r) })
	}
	measuring.Wait()
	return ops
}

// databaseIsNear reports whether a lookup has ever been faster than maxRoundTrip. It tries
// several times, because the first may have to connect.
func (s *service) databaseIsNear(ctx context.Context) bool {
	if last := s.measuredAt.Load(); s.near.Load() || last != nil && time.Since(*last) < measureInterval {
		return s.near.Load()
	}
	ctx, cancel := context.WithTimeout(ctx, measureTime)
	defer cancel()
	for try := 0; try < 3 && !s.near.Load(); try++ {
		start := time.Now()
		if _, err := s.op.List(ctx, operator.Filter{Box: operator.Published, IDs: []storage.ID{{}}}, operator.Page{Limit: 1}); err != nil {
			break // the page's own read reports it
		}
		if time.Since(start) <= maxRoundTrip {
			s.near.Store(true)
		}
	}
	if s.measurements.Add(1) > eagerMeasurements {
		s.measuredAt.Store(new(time.Now()))
	}
	return s.near.Load()
}

package subscribe

import (
	"context"
	"sync"
	"time"

	"github.com/capbus/gocap/internal/rows"
	"github.com/capbus/gocap/storage"
)

// strayWait is how often rows are looked for that no subscription here has.
const strayWait = time.Second

// strays are the lanes without a subscription here of which rows have left the
// hand: those that were not finished, such as one whose callback had to wait, are
// this instance's, and no other look finds them.
type strays struct {
	mu    sync.Mutex
	lanes map[strayLane]bool
}

type strayLane struct{ version, group, subscriber string }

func (s *strays) add(l strayLane) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.lanes == nil {
		s.lanes = map[strayLane]bool{}
	}
	s.lanes[l] = true
}

func (s *strays) some() bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	return len(s.lanes) > 0
}

// take returns the lanes of a version, and forgets them.
func (s *strays) take(version string, limit int) (lanes []storage.Lane) {
	s.mu.Lock()
	defer s.mu.Unlock()
	for l := range s.lanes {
		if l.version == version {
			lanes = append(lanes, storage.Lane{Group: l.group, Subscriber: l.subscriber, Limit: limit})
			delete(s.lanes, l)
		}
	}
	return lanes
}

// findStrays starts them, when there is room for their callbacks. Those that are in
// hand, and come first, tell of their lane again when they leave it.
func (c *Consumer) findStrays(ctx context.Context, t *rows.Tenure, version string) error {
	room := c.desk.CallbackRoom()
	if room <= 0 {
		return nil
	}
	lanes := c.strays.take(version, 2*room)
	if len(lanes) == 0 {
		return nil
	}
	look := c.desk.Hand.Begin()
	defer look.End()
	lctx, cancel := context.WithTimeout(ctx, adoptTimeout)
	defer cancel()
	recs, _, err := t.Due(lctx, storage.Query{Lanes: lanes, MaxBytes: c.cfg.MaxBytes})
	if err != nil {
		for _, l := range lanes {
			c.strays.add(strayLane{version, l.Group, l.Subscriber})
		}
		return err
	}
	var admitted []*storage.Record
	for _, rec := range recs {
		if rec.Subscriber == "" && !rec.Final {
			continue // it waits for a subscription
		}
		if look.Take(rec.ID) {
			admitted = append(admitted, rec)
		}
	}
	c.admitOrReassign(ctx, t, admitted)
	return nil
}

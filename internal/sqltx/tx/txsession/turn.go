package txsession

import (
	"context"
	"errors"
	"slices"
	"time"
)

// calloutLimit is how long a statement waits, at least, for one Callout.
const calloutLimit = 5 * time.Second

var errCallout = errors.New("gocap: the transaction is in a COPY whose source makes no progress, and may be waiting for this statement; " +
	"read the rows before the COPY")

// lock waits until no statement runs.
func (s *Session) lock(ctx context.Context) error {
	select {
	case s.turn <- struct{}{}:
		s.idle.stop()
		return nil
	default:
	}
	for {
		before := s.callouts.Load()
		select {
		case s.turn <- struct{}{}:
			return nil
		case <-ctx.Done():
			return ctx.Err()
		case <-time.After(calloutLimit):
			if before%2 == 1 && s.callouts.Load() == before {
				return errCallout
			}
		}
	}
}

// unlock wakes the oldest waiting request that may run now. That one's unlock wakes the next.
func (s *Session) unlock() {
	if len(s.waiting) > 0 {
		now := time.Now()
		mayRun := func(r *request) bool {
			delay, _ := s.delay(r, now)
			return delay == 0
		}
		if i := slices.IndexFunc(s.waiting, mayRun); i >= 0 {
			s.waiting[i].wake <- struct{}{}
			s.waiting = slices.Delete(s.waiting, i, i+1)
		}
	}
	s.idle.start()
	<-s.turn
}

// lockFor is lock, but also waits for the transactions that other goroutines have open.
func (s *Session) lockFor(ctx context.Context, r *request) error {
	for logged := false; ; {
		if err := s.lock(ctx); err != nil {
			return s.giveUp(r, err)
		}
		s.stopWaiting(r)
		s.rollBackCancelled(ctx)
		delay, rival := s.delay(r, time.Now())
		if delay == 0 && (rival == nil || r.wake == nil || logged) {
			return nil
		}
		if delay == 0 {
			<-s.turn // the logger is application code; no other request is woken, so this one keeps its place
			rival.log.WarnNow(ctx, waitedForHolder)
			logged = true
			continue
		}
		r.wake = make(chan struct{}, 1)
		s.waiting = append(s.waiting, r)
		s.unlock()
		select {
		case <-r.wake:
		case <-time.After(delay):
		case <-ctx.Done():
			if rival != nil {
				rival.log.WarnNow(ctx, waitedForHolder)
			}
			return s.giveUp(r, ctx.Err())
		}
	}
}

func (s *Session) stopWaiting(r *request) {
	if r.wake != nil {
		s.waiting = slices.DeleteFunc(s.waiting, func(other *request) bool { return other == r })
	}
}

// giveUp returns err, and lets another request have the turn for which r may have been woken.
func (s *Session) giveUp(r *request, err error) error {
	if r.wake != nil {
		go func() { // it ends with the running statement
			s.turn <- struct{}{}
			defer s.unlock()
			s.stopWaiting(r)
		}()
	}
	return err
}

// Callout runs application code in the middle of a statement. If that code waits for another statement of
// the transaction, the other one fails instead of deadlocking.
func (s *Session) Callout(f func()) {
	s.callouts.Add(1)
	defer s.callouts.Add(1)
	f()
}

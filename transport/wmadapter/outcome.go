package wmadapter

import (
	"context"
	"database/sql/driver"
	"errors"
	"fmt"
	"io"
	"net"
	"slices"
	"sync"

	"github.com/capbus/gocap/transport"
)

func isAny(err error, targets ...error) bool {
	return slices.ContainsFunc(targets, func(target error) bool { return errors.Is(err, target) })
}

// classified reports whether an error already has a meaning for the engine.
func classified(err error) bool {
	return isAny(err, transport.ErrRejected, transport.ErrUnroutable, transport.ErrUnavailable, transport.ErrBusy)
}

// infrastructure reports whether an error is a network error or a timeout.
func infrastructure(err error) bool {
	var network net.Error
	return errors.As(err, &network) || isAny(err, io.EOF, io.ErrUnexpectedEOF, driver.ErrBadConn)
}

// secondTries are the messages that failed before another one succeeded and were not
// tried since. The broker may have recovered in between.
func (s *sending) secondTries() []batch {
	if s.t.cfg.Outcome != nil {
		return nil
	}
	var all []batch
	for i, err := range s.errs {
		var failed *publishError
		if errors.As(err, &failed) && !classified(err) && !infrastructure(err) &&
			failed.successes <= s.firstFailed[i] && s.t.successes.Load() > s.firstFailed[i] {
			all = append(all, batch{s.msgs[i].Topic, []int{i}})
		}
	}
	return all
}

// outcome classifies the error of a message. Publish does not say whether the broker
// or the message is at fault, so an attempt is counted only for a message that failed
// both before and after another one succeeded.
func (s *sending) outcome(ctx context.Context, i int) error {
	err := s.errs[i]
	var failed *publishError
	var panicked *panicError
	switch {
	case err == nil, classified(err), errors.As(err, &panicked):
		return err
	case !errors.As(err, &failed): // Publish has not returned
		if ctx.Err() != nil {
			return unavailable(err)
		}
		return s.notCounted(err)
	case s.t.cfg.Outcome != nil:
		if meant := s.t.cfg.Outcome(failed.err); meant != nil {
			err = fmt.Errorf("wmadapter: Publish: %w", meant)
		}
		if classified(err) || !infrastructure(failed.err) {
			return err
		}
	case infrastructure(err):
	case failed.successes > s.firstFailed[i], s.othersSucceeded() && s.t.suspects.repeated(s.msgs[i].ID):
		return err
	}
	return s.notCounted(err)
}

func (s *sending) othersSucceeded() bool { return s.t.successes.Load() > s.successes }

// notCounted costs no attempt, and pauses sending only if nothing gets through.
func (s *sending) notCounted(err error) error {
	if s.othersSucceeded() {
		return fmt.Errorf("wmadapter: %w: %w", transport.ErrBusy, err)
	}
	return unavailable(err)
}

const maxSuspects = 1000

// suspects are the ids of messages that failed after the last success of their Send.
// The first time, the broker may have gone down at that moment.
type suspects struct {
	mu  sync.Mutex
	ids map[string]bool
}

// repeated records an id and reports whether it was recorded before.
func (s *suspects) repeated(id string) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.ids[id] {
		return true
	}
	if s.ids == nil || len(s.ids) >= maxSuspects {
		s.ids = map[string]bool{}
	}
	s.ids[id] = true
	return false
}

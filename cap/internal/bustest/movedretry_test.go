package bustest

import (
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"testing"
	"time"

	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/subscribe"
)

// rejectsFirst returns a handler that rejects the message "a 1" once.
func (j *journal) rejectsFirst() func(context.Context, string) error {
	var rejected atomic.Bool
	return func(ctx context.Context, text string) error {
		if text == "a 1" && !rejected.Swap(true) {
			return subscribe.Reject(errors.New("not now"))
		}
		return j.handle(ctx, text)
	}
}

// A failed row stays under its former subscriber. After a retry, it blocks no later message until it has moved.
func TestRetryOfARowThatFailedBeforeAMoveNeedsAConfirmation(t *testing.T) {
	t.Parallel()
	for _, state := range []string{"running", "overtaken", "stopped", "beside a canary of the rollback"} {
		t.Run(state, func(t *testing.T) {
			t.Parallel()
			inBothOrders(t, func(s *service, before, after []subscribe.Option) {
				var j journal
				handle := j.rejectsFirst()
				old := s.start(quiet, subscribe.To("a", handle, before...))
				s.deliver("k", "a 1")
				pass(time.Second)
				s.must(old.Stop(s.Context()))
				failed := s.received("a")
				current := s.start(quiet, subscribe.To("a", handle, after...))
				pass(time.Minute)
				switch state {
				case "overtaken":
					s.deliver("k", "a 2")
					pass(time.Second)
					s.wantCalls(&j, "a 2")
				case "stopped":
					s.must(current.Stop(s.Context()))
				case "beside a canary of the rollback":
					s.start(quiet, subscribe.To("a", handle, before...))
				}
				res, err := s.operator.Retry(s.Context(), operator.Received, failed.ID)
				s.must(err)
				s.wantError(res.Err(), operator.ErrOvertaken)

				s.start(quiet, subscribe.To("a", handle, after...))
				_, err = s.operator.RetryMatching(s.Context(), operator.Filter{Box: operator.Received, Topic: "a"}, operator.Bulk{ConfirmOvertaken: true})
				s.must(err)
				pass(5 * time.Minute)
				s.wantCalls(&j, "a 1")
			})
		})
	}
}

func TestHeldRowKeepsItsKeyHeldThroughAMove(t *testing.T) {
	t.Parallel()
	holding := func(shared []subscribe.Option) []subscribe.Option {
		if shared == nil {
			return []subscribe.Option{subscribe.Ordered(), subscribe.HoldOnFailure()}
		}
		return []subscribe.Option{shared[0], subscribe.HoldOnFailure()}
	}
	for _, retried := range []bool{true, false} {
		for _, after := range []time.Duration{0, 5 * time.Second, time.Minute} {
			t.Run(fmt.Sprintf("retried %t after %s", retried, after), func(t *testing.T) {
				t.Parallel()
				inBothOrders(t, func(s *service, former, next []subscribe.Option) {
					var j journal
					handle := j.rejectsFirst()
					old := s.start(quiet, subscribe.To("a", handle, holding(former)...))
					s.deliver("k", "a 1")
					pass(time.Second)
					held := s.received("a")
					s.deliver("k", "a 2")
					s.must(old.Stop(s.Context()))
					s.start(quiet, subscribe.To("a", handle, holding(next)...))
					s.deliver("k", "a 3")
					pass(after)
					s.wantCalls(&j)
					act, want := s.operator.GiveUp, numbered("a", 2, 4)
					if retried {
						act, want = s.operator.Retry, numbered("a", 1, 4)
					}
					res, err := act(s.Context(), operator.Received, held.ID)
					s.must(errors.Join(err, res.Err()))
					pass(2 * time.Minute)
					s.wantCalls(&j, want...)
				})
			})
		}
	}
}

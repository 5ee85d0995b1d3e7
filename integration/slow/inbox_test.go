package slow

import (
	"context"
	"errors"
	"slices"
	"sync"
	"testing"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/subscribe"
)

// outcomeUpdate is the pattern for a statement that stores the outcome of a handler without a transaction.
const outcomeUpdate = "%UPDATE%cap_received%"

func TestKeyAdvancesOnlyIfTheStandbyHasTheOutcome(t *testing.T) {
	t.Parallel()
	for name, outcome := range map[string]error{"success": nil, "failure": subscribe.Reject(errors.New("no such account"))} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newSite(t, openPostgres)
			var calls harness.Journal
			stored := make(chan struct{})
			release := sync.OnceFunc(func() { close(stored) })
			defer release()
			bus := s.start(t, harness.Subscribe("entry", func(_ context.Context, n string) error {
				<-stored
				calls.Add(n)
				if n != "1" {
					return nil
				}
				s.stallOnce()
				return outcome
			}, subscribe.Ordered()))
			sender := s.partner(t)
			for _, n := range []string{"0", "1", "2"} {
				harness.Must(t, sender.Publish(t.Context(), cap.NoTx, "entry", n, cap.WithKey("k")))
			}
			harness.Must(t, errors.Join(sender.Flush(t.Context()), bus.Flush(t.Context())))
			release()
			s.cut(t, outcomeUpdate)
			s.failOverAfter(t, barrier, func() bool { return calls.Count("2") > 0 })
			testwait.Eventually(t, "the last message is handled", func() bool { return calls.Count("2") > 0 })
			harness.WaitIdle(t, s.store.DB())
			if got := calls.Entries(); !slices.IsSorted(got) {
				t.Errorf("the handler was called with %v", got)
			}
		})
	}
}

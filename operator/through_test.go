package operator_test

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/capbus/gocap/operator"
)

func TestAConfirmedChangeEndsAtTheLastCountedMessage(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		state  operator.State
		change func(*operator.Operator, context.Context, operator.Filter, operator.Bulk) (operator.Result, error)
	}{
		"retry":   {operator.Failed, (*operator.Operator).RetryMatching},
		"requeue": {operator.Failed, (*operator.Operator).RequeueMatching},
		"delete":  {operator.Failed, (*operator.Operator).DeleteMatching},
		"cancel":  {operator.Delayed, (*operator.Operator).CancelMatching},
		"run now": {operator.Delayed, (*operator.Operator).RunNowMatching},
		"give up": {operator.Delayed, (*operator.Operator).GiveUpMatching},
		"erase":   {operator.Delayed, (*operator.Operator).EraseMatching},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			d := newFixture(t)
			change := func(b operator.Bulk) (operator.Result, error) {
				return c.change(d.Operator, t.Context(), stateIs(c.state), b)
			}
			d.failed(t, 5, "t")
			d.publish(t, 5, "t", time.Hour)
			counted, err := change(operator.Bulk{DryRun: true, Most: 3})
			must(t, err)
			want(t, "the change", 3, 0)(change(operator.Bulk{Through: counted.Through}))
			want(t, "its repetition", 0, 0)(change(operator.Bulk{Through: counted.Through}))
			if _, err := change(operator.Bulk{Through: "0"}); !errors.Is(err, operator.ErrInvalid) {
				t.Errorf("an invalid position gives %v", err)
			}
		})
	}
}

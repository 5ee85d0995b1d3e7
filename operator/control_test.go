package operator_test

import (
	"errors"
	"testing"
	"time"

	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/storage"
)

func TestBulkRetryRunsAGivenUpMessageOnlyIfItIsNamed(t *testing.T) {
	t.Parallel()
	d := newFixture(t)
	d.failed(t, 2, "a")
	skipped := d.publish(t, 3, "a", time.Hour)
	_, err := d.GiveUpMatching(t.Context(), stateIs(operator.Delayed), operator.Bulk{})
	must(t, err)
	for _, b := range []operator.Bulk{{DryRun: true}, {}} {
		if r, err := d.RetryMatching(t.Context(), stateIs(), b); err != nil || r.Done != 2 || r.Refused != 3 || !errors.Is(r.Err(), operator.ErrGivenUp) {
			t.Errorf("%+v: %+v, %v", b, r, err)
		}
	}
	for _, f := range []operator.Filter{{IDs: skipped[:1]}, {MessageID: skipped[1].String()}, {Cause: storage.GivenUpError}} {
		f.Box = operator.Published
		if r, err := d.RetryMatching(t.Context(), f, operator.Bulk{}); err != nil || r.Done != 1 || r.Refused != 0 {
			t.Errorf("%+v: %+v, %v", f, r, err)
		}
	}
}

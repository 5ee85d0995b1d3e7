package cap_test

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/subscribe"
)

func TestNewReleaseHandlesWhatTheOldOneCannotDecode(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		opts, j := cap.Options{RetryUndecodableFor: time.Hour, FailedRetryCount: 1}, newJournal()
		old := running(t, opts, subscribe.To("t", func(ctx context.Context, n int) error { return j.handler(ctx, fmt.Sprint("old ", n)) }, subscribe.Ordered()))
		for _, amount := range []float64{5.25, 6} {
			mustDo(t, old.Publish(t.Context(), cap.NoTx, "t", amount, cap.WithKey("k")))
		}
		elapse(time.Minute)
		mustDo(t, old.Stop(t.Context()))
		old.again(t, opts, subscribe.To("t", func(ctx context.Context, n float64) error { return j.handler(ctx, fmt.Sprint("new ", n)) }, subscribe.Ordered())).start(t)
		elapse(15 * time.Second)
		if got := j.all(); !slices.Equal(got, []string{"new 5.25", "new 6"}) {
			t.Errorf("handled %q", got)
		}
	})
}

func TestUndecodableBodyFailsWhenItsTimeIsOver(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := running(t, cap.Options{RetryUndecodableFor: time.Minute}, subscribe.To("t", func(context.Context, int) error { return nil }))
		mustDo(t, r.Publish(t.Context(), cap.NoTx, "t", 5.25))
		elapse(59 * time.Second)
		if row := r.row(t, storage.Inbox); row.Final || row.Retries != 0 || !strings.Contains(row.LastError, "cannot be decoded") {
			t.Errorf("before the end: %+v", row)
		}
		elapse(5 * time.Second)
		if row := r.row(t, storage.Inbox); row.Status != storage.Failed || !row.Final {
			t.Errorf("after the end: %+v", row)
		}
	})
}

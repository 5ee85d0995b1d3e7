package enginetest

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/internal/testrig"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/subscribe"
)

func TestNewReleaseHandlesWhatTheOldOneCannotDecode(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		opts, j := cap.Options{RetryUndecodableFor: time.Hour, FailedRetryCount: 1}, testrig.NewJournal()
		old := testrig.Running(t, opts, subscribe.To("t", func(ctx context.Context, n int) error { return j.Handler(ctx, fmt.Sprint("old ", n)) }, subscribe.Ordered()))
		for _, amount := range []float64{5.25, 6} {
			testrig.MustDo(t, old.Publish(t.Context(), cap.NoTx, "t", amount, cap.WithKey("k")))
		}
		testrig.Elapse(time.Minute)
		testrig.MustDo(t, old.Stop(t.Context()))
		old.Again(t, opts, subscribe.To("t", func(ctx context.Context, n float64) error { return j.Handler(ctx, fmt.Sprint("new ", n)) }, subscribe.Ordered())).Started(t)
		testrig.Elapse(15 * time.Second)
		if got := j.All(); !slices.Equal(got, []string{"new 5.25", "new 6"}) {
			t.Errorf("handled %q", got)
		}
	})
}

func TestUndecodableBodyFailsWhenItsTimeIsOver(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := testrig.Running(t, cap.Options{RetryUndecodableFor: time.Minute}, subscribe.To("t", func(context.Context, int) error { return nil }))
		testrig.MustDo(t, r.Publish(t.Context(), cap.NoTx, "t", 5.25))
		testrig.Elapse(59 * time.Second)
		if row := r.Row(t, storage.Inbox); row.Final || row.Retries != 0 || !strings.Contains(row.LastError, "cannot be decoded") {
			t.Errorf("before the end: %+v", row)
		}
		testrig.Elapse(5 * time.Second)
		if row := r.Row(t, storage.Inbox); row.Status != storage.Failed || !row.Final {
			t.Errorf("after the end: %+v", row)
		}
	})
}

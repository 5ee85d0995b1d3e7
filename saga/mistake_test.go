package saga_test

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/saga"
)

func TestAParticipantThatIgnoresARefusalFailsItsStep(t *testing.T) {
	t.Parallel()
	inWorld(t, abc(), func(w *world) {
		var calls atomic.Int64
		w.on("do-b", func(ctx context.Context) error {
			calls.Add(1)
			_ = w.other.InTx(ctx, func(ctx context.Context, _ cap.Tx) error {
				return cap.Publish(ctx, nil, "effect", effect{"1", "separate"})
			})
			return nil
		})
		w.start("1")
		state := w.after(30*time.Second, saga.Compensated, "do-a undo-a")
		if calls.Load() != 1 || !strings.Contains(state.Reason, "use JoinTx") {
			w.Errorf("after %d calls, the reason is %q", calls.Load(), state.Reason)
		}
	})
}

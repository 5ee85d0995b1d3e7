package pgx

import (
	"context"
	"testing"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/subscribe"
)

func TestWaitReply(t *testing.T) {
	t.Parallel()
	next := func(_ context.Context, n int) (int, error) { return n + 1, nil }
	bus, id := newService(t).start(t, harness.WithSubscriptions(subscribe.Replies("answer"), subscribe.Reply("ask", next))), cap.NewID()
	harness.Must(t, bus.Publish(t.Context(), cap.NoTx, "ask", 1, cap.WithID(id), cap.WithReplyTo("answer")))
	if got, err := cap.WaitReply[int](t.Context(), bus, "answer", id); got != 2 {
		t.Errorf("got %d, %v", got, err)
	}
}

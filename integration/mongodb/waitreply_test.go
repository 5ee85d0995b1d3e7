package mongodb

import (
	"context"
	"strings"
	"testing"

	"go.mongodb.org/mongo-driver/v2/mongo"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/subscribe"
)

func TestWaitReplyRefusesASessionOnlyInItsTransaction(t *testing.T) {
	t.Parallel()
	_, s := newDatabase(t)
	bus := start(t, s, unchanged, subscribe.Replies("answer"), subscribe.Reply("ask", func(_ context.Context, n int) (int, error) { return n + 1, nil }))
	session, err := s.Database().Client().StartSession()
	harness.Must(t, err)
	ctx, id := mongo.NewSessionContext(t.Context(), session), cap.NewID()
	defer session.EndSession(ctx)
	_, err = session.WithTransaction(ctx, func(ctx context.Context) (any, error) {
		if _, err := cap.WaitReply[int](ctx, bus, "answer", id); err == nil || !strings.Contains(err.Error(), "commit first") {
			t.Errorf("in the transaction: %v", err)
		}
		return nil, bus.Publish(ctx, ctx, "ask", 1, cap.WithID(id), cap.WithReplyTo("answer"))
	})
	harness.Must(t, err)
	if got, err := cap.WaitReply[int](ctx, bus, "answer", id); got != 2 {
		t.Errorf("after the commit: %d, %v", got, err)
	}
}

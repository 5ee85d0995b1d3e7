package idempotency_test

import (
	"context"
	"strings"
	"testing"

	"github.com/capbus/gocap/idempotency"
	"github.com/capbus/gocap/idempotency/memtracker"
	"github.com/capbus/gocap/internal/message/wire"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
)

func TestCopiedIDWithAnotherBodyIsRejectedWithoutAnInbox(t *testing.T) {
	t.Parallel()
	calls := 0
	h := idempotency.Middleware(memtracker.New(memtracker.Config{}), idempotency.MessageID)(subscribe.HandlerFunc(func(context.Context, *transport.Message) error {
		calls++
		return nil
	}))
	for _, body := range []string{"first", "second", "first", "second"} {
		headers := map[string]string{transport.HeaderID: "1", transport.HeaderSentTime: "2026-01-02T03:04:05Z"}
		wire.MarkArrival(headers, "item")
		err := h.Handle(t.Context(), &transport.Message{ID: "1", Topic: "item", Headers: headers, Body: []byte(body)})
		if calls != 1 || (err == nil) != (body == "first") || err != nil && !strings.Contains(err.Error(), "ForeignTopics") {
			t.Errorf("after the %s body, the handler has run %d times, and the error is %v", body, calls, err)
		}
	}
}

func TestOriginalIsRejectedOnlyIfACopyOfItsHeadersTookItsKey(t *testing.T) {
	t.Parallel()
	h := idempotency.Middleware(memtracker.New(memtracker.Config{}), idempotency.MessageID)(subscribe.HandlerFunc(func(context.Context, *transport.Message) error {
		return nil
	}))
	for i, step := range []struct {
		id, body         string
		isCopy, rejected bool
	}{
		{id: "1", body: "order"},
		{id: "1", body: "order"},
		{id: "2", body: "item", isCopy: true},
		{id: "2", body: "order", rejected: true},
		{id: "3", body: "order", isCopy: true},
		{id: "3", body: "order"},
	} {
		headers := map[string]string{transport.HeaderID: step.id, transport.HeaderSentTime: "2026-01-02T03:04:05Z"}
		if step.isCopy {
			wire.MarkArrival(headers, "order")
		}
		err := h.Handle(t.Context(), &transport.Message{ID: step.id, Topic: "order", Headers: headers, Body: []byte(step.body)})
		if (err != nil) != step.rejected {
			t.Errorf("step %d, %+v: %v", i, step, err)
		}
	}
}

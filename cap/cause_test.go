package cap_test

import (
	"log/slog"
	"strings"
	"testing"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/storage/memstore"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport/memqueue"
)

func TestACauseNeverMakesAPublishFail(t *testing.T) {
	t.Parallel()
	bus, err := cap.New(cap.Options{
		Storage: memstore.New(memstore.Config{}), Transport: memqueue.New(memqueue.Config{}), Registry: &subscribe.Registry{},
		Logger: slog.New(slog.DiscardHandler), MaxHeaders: 1, MaxHeaderBytes: 1024,
	})
	if err != nil {
		t.Fatal(err)
	}
	for _, id := range []string{cap.NewID(), strings.Repeat("7", 300), "bad\xff"} {
		cause := cap.WithCause(cap.Info{Message: &cap.Message{ID: id}, Group: "billing"})
		for size := 0; size <= 1024; size += 32 {
			header := cap.WithHeader("note", strings.Repeat("a", size))
			without, with := bus.Publish(t.Context(), cap.NoTx, "order", 1, header), bus.Publish(t.Context(), cap.NoTx, "order", 1, header, cause)
			if (without == nil) != (with == nil) {
				t.Fatalf("a header of %d bytes: %v without a cause, and %v with one", size, without, with)
			}
		}
	}
}

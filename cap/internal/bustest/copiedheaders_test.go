package bustest

import (
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/internal/message/wire"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
)

func TestAnotherInstanceKeepsAnOriginalThatItsCopyHasOvertaken(t *testing.T) {
	t.Parallel()
	inService(t, func(s *service) {
		for _, body := range []string{`"item"`, `"order"`} {
			bus := s.start(nil, subscribe.To("order", new(journal).handle))
			headers := map[string]string{transport.HeaderID: "1", transport.HeaderSentTime: "2026-01-02T03:04:05Z"}
			if body == `"item"` {
				wire.MarkArrival(headers, "item")
			}
			s.must(s.queue.Send(s.Context(), []*cap.Message{{ID: "1", Topic: "order", Headers: headers, Body: []byte(body)}})[0])
			pass(time.Second)
			s.must(bus.Stop(s.Context()))
		}
		if rows := s.store.Records(storage.Inbox); len(rows) != 2 || string(rows[1].Body) != `"order"` || rows[1].Status != storage.Failed {
			s.Errorf("the inbox has %d rows, want the item and the failed order", len(rows))
		}
	})
}

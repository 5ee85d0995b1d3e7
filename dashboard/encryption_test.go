package dashboard_test

import (
	"testing"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/internal/message/envelope"
	"github.com/capbus/gocap/transport"
)

func TestEncryptedBodyShowsItsKeyAndCountsInASearch(t *testing.T) {
	t.Parallel()
	inSite(t, func(s *site) {
		id, body := cap.NewID(), envelope.Header{KeyID: "2026-12"}.Append(nil)
		must(s.T, s.bus.Publish(s.Context(), cap.NoTx, "nobody", body, cap.WithID(id), cap.WithCodec(transport.Bytes)))
		s.get("message?box=published&id="+id, "This body is encrypted with key 2026-12.")
		s.get("search?q=alice", "Encrypted bodies that were not searched: 1.")
	})
}

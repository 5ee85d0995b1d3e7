package cli

import (
	"context"
	"encoding/json"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/message/envelope"
	"github.com/capbus/gocap/internal/metadata/sagastore"
	"github.com/capbus/gocap/saga/sagastate"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/transport"
)

func TestSearchFindsTextAsPeopleTypeIt(t *testing.T) {
	t.Parallel()
	harness.EachDatabase(t, func(t *testing.T, kind string) {
		t.Helper()
		s := startService(t, kind, newQueue())
		const order = `{"OrderID":295,"Mail":"Zoe@Example.com","Name":"M\u00fcller","City":"Київ"}`
		small := s.publish("order", json.RawMessage(order), cap.WithKey("customer-17"))
		large := s.publish("order", []any{strings.Repeat("-", storage.SearchedBodyBytes), json.RawMessage(order)})
		other := s.publish("order", json.RawMessage(`{"OrderID":2950,"Name":"Miller"}`))
		for text, excerpt := range map[string]string{"zoe@example.com": "Zoe@Example.com", "MÜLLER": "Müller", `"OrderID": 295`: `"OrderID":295`, "київ": "Київ"} {
			o := s.run(0, "search --scan-time 1h", text)
			if o.has(small, large, "customer-17", excerpt); o.contains(other) {
				t.Errorf("%s finds another order", text)
			}
		}
	})
}

func TestEncryptedBodiesNeedNoKey(t *testing.T) {
	t.Parallel()
	harness.EachDatabase(t, func(t *testing.T, kind string) {
		t.Helper()
		s := startService(t, kind, newQueue())
		body := envelope.Header{KeyID: "2026-12"}.Append(nil)
		id := s.publish("nobody", body, cap.WithCodec(transport.Bytes), cap.WithDelay(time.Hour))
		s.run(0, "show", id).has("encrypted with key 2026-12")
		s.run(0, "search --scan-time 1h", "alice").has("Encrypted bodies that were not searched: 1.")
		s.run(0, "search --scan-time 1h --json", "alice").has(`"encrypted":1`, "Encrypted bodies that were not searched: 1.")

		record, err := sagastore.Record(&sagastate.Saga{Name: "checkout", ID: "17", Run: id, Status: sagastate.Completed, Data: envelope.ToJSON(body)})
		harness.Must(t, errors.Join(err, s.store.MigrateSagas(t.Context())))
		harness.Must(t, s.bus.InTx(t.Context(), func(ctx context.Context, tx cap.Tx) error {
			_, err := s.store.InsertSaga(ctx, tx, record)
			return err
		}))
		s.run(0, "saga show checkout 17").has("encrypted with key 2026-12")
		s.run(0, "saga list --contains alice").has("Encrypted sagas that were not searched: 1")
	})
}

package cli

import (
	"encoding/json"
	"strings"
	"testing"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/storage"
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

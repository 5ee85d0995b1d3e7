package rabbitmq

import "testing"

func TestAuditReportsAMisspelledKeyOfARoute(t *testing.T) {
	t.Parallel()
	for key, want := range map[string]int{"order*": 1, "order.>": 1, " order.#": 1, "order.#,item.#": 1, "": 0, "#": 0, "order.*": 0, "orders": 0} {
		tr := New(Config{Routes: map[string]Route{
			"topic": {Exchange: "shop", Key: key}, "literal": {Exchange: "other", Key: key, ExchangeType: "direct"},
		}})
		if risks := tr.Audit(t.Context()).Risks; len(risks) != want {
			t.Errorf("key %q: %q", key, risks)
		}
		if err := tr.Close(); err != nil {
			t.Error(err)
		}
	}
}

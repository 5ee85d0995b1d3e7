package capimport

import (
	"testing"
	"time"

	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/transport"
)

// integration/cli tests the import itself.

func TestParseContent(t *testing.T) {
	t.Parallel()
	const failed = `{"Headers":{"cap-msg-id":"1","cap-msg-type":"Order","cap-exception":"JsonException-->bad"},"Value":`
	for content, want := range map[string]string{
		`{"Headers":{"cap-msg-id":"1","note":null},"Value":{"Amount":12345678901234567.8900}}`: `{"Amount":12345678901234567.8900}`,
		`{"headers":{"cap-msg-id":"1"},"value":null}`:                                          ``,
		failed + `"data:Order;base64,bm90IGpzb24="}`:                                           `not json`,
		failed + `"data:image/png;base64,AP8B"}`:                                               `"data:image/png;base64,AP8B"`,
	} {
		headers, body, err := parseContent(content)
		if _, null := headers["note"]; err != nil || null || string(body) != want {
			t.Errorf("%s: got %v, %s, %v", content, headers, body, err)
		}
	}
}

func FuzzParseContent(f *testing.F) {
	f.Add(`{"Headers":{"cap-msg-id":"1","cap-exception":"x"},"Value":"data:UnknownType;base64,AP8B"}`)
	f.Fuzz(func(t *testing.T, content string) {
		if headers, body, err := parseContent(content); err == nil && (headers[transport.HeaderID] == "" || body == nil) {
			t.Errorf("got %v, %q", headers, body)
		}
	})
}

func TestAnImportedFailureStaysUntilAnOperatorActs(t *testing.T) {
	t.Parallel()
	m, err := Config{FailedRetryCount: 50}.convert(storage.Outbox, row{name: "placed", state: "Failed", retries: 50, content: `{"Headers":{"cap-msg-id":"1"}}`})
	now := time.Now()
	stored := storage.Row{Record: &storage.Record{Status: storage.Failed, Final: true}, UpdatedAt: now, ExpiresAt: now.Add(m.outcome.After)}
	if err != nil || m.outcome.Kind != storage.Fail || !stored.KeptForever() {
		t.Errorf("got %+v, %v", m.outcome, err)
	}
}

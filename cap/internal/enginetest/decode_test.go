package enginetest

import (
	"bytes"
	"compress/gzip"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/internal/testrig"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
)

func gzipped(t *testing.T, body string) string {
	t.Helper()
	var out bytes.Buffer
	w := gzip.NewWriter(&out)
	_, err := w.Write([]byte(body))
	testrig.MustDo(t, errors.Join(err, w.Close()))
	return out.String()
}

// decoded is what becomes of a body. Each text is a part of the actual one; "" means none.
type decoded struct{ handled, failed, warned string }

func checkDecoded[T any](t *testing.T, opts cap.Options, body string, want decoded, more ...subscribe.Option) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		j := testrig.NewJournal()
		r := testrig.Running(t, opts, subscribe.To("t", func(ctx context.Context, v T) error { return j.Handler(ctx, fmt.Sprintf("%v", v)) }, more...))
		sendForeign(t, r, "1", body)
		var warnings []string
		for _, note := range r.Health(t.Context()).Notes {
			if strings.Contains(note, "subscription=") {
				warnings = append(warnings, note)
			}
		}
		for i, got := range [][]string{j.All(), failuresOf(r), warnings} {
			if part := []string{want.handled, want.failed, want.warned}[i]; len(got) > 1 || (len(got) == 0) != (part == "") || !strings.Contains(strings.Join(got, ""), part) {
				t.Errorf("%T from %.80q: got %.300q, want %+v", *new(T), body, got, want)
			}
		}
	})
}

func TestStructuredCloudEventIsOpenedOnlyForAHandlerOfItsData(t *testing.T) {
	t.Parallel()
	const head = `{"specversion":"1.0","id":"event","source":"/shop","type":"placed",`
	const event = head + `"data":{"id":"order","amount":5}}`
	var none cap.Options
	checkDecoded[testrig.Invoice](t, none, event, decoded{handled: "{order 5}"})
	checkDecoded[*testrig.Invoice](t, none, head+`"data":{"id":"order"}}`, decoded{handled: "{order 0}"})
	checkDecoded[testrig.Invoice](t, none, head+`"data_base64":"eyJhbW91bnQiOjV9"}`, decoded{handled: "{ 5}"})
	checkDecoded[testrig.Invoice](t, none, head+`"data":{"amount":"five"}}`, decoded{failed: "cannot be decoded"})
	checkDecoded[[]int](t, none, head+`"data":[1,2]}`, decoded{handled: "[1 2]"})

	checkDecoded[struct{ Data testrig.Invoice }](t, none, event, decoded{handled: "{{order 5}}"})
	checkDecoded[struct{ ID, Type, Subject string }](t, none, event, decoded{handled: "{event placed }"})
	checkDecoded[struct{ ID string }](t, none, event, decoded{failed: "fits both"})
	checkDecoded[struct{ ID, SpecVersion string }](t, none, event, decoded{handled: "{event 1.0}"})
	checkDecoded[struct{ ID string }](t, none, head+`"data":{"amount":5}}`, decoded{handled: "{event}"})
	checkDecoded[struct{ ID, Type, Region string }](t, none, event, decoded{handled: "{event placed }", warned: "fits neither"})
	checkDecoded[map[string]json.RawMessage](t, none, event, decoded{handled: "specversion"})
	checkDecoded[string](t, none, event, decoded{handled: event}, subscribe.Codec(transport.Bytes))
}

func TestMassTransitEnvelopeFailsUnlessTheStructFitsIt(t *testing.T) {
	t.Parallel()
	const envelope = `{"messageId":"m","correlationId":"c","messageType":["urn:message:Shop:Invoice"],"message":{"id":"order","correlationId":"c","amount":5}}`
	var none cap.Options
	checkDecoded[testrig.Invoice](t, none, envelope, decoded{failed: "MassTransit envelope"})
	checkDecoded[struct {
		CorrelationID string
		Amount        int
	}](t, none, envelope, decoded{failed: "MassTransit envelope"})
	checkDecoded[struct{ Message testrig.Invoice }](t, none, envelope, decoded{handled: "{{order 5}}"})
	checkDecoded[struct{ MessageID string }](t, none, envelope, decoded{handled: "{m}"})
	checkDecoded[struct{ CorrelationID string }](t, none, envelope, decoded{failed: "fits both"})
	checkDecoded[struct {
		CorrelationID string
		MessageType   []string
	}](t, none, envelope, decoded{handled: "{c [urn:message:Shop:Invoice]}"})
	checkDecoded[testrig.Invoice](t, none, `{"id":"urn:message:1"}`, decoded{handled: "{urn:message:1 0}"})
}

func TestBodyWithTheFieldsInAnIgnoredMemberCannotBeDecoded(t *testing.T) {
	t.Parallel()
	type payment struct {
		ID        string
		Cents     int
		EventType string `json:"eventType,omitempty"`
	}
	type typedPayment struct {
		ID, EventType string
		Cents         int
	}
	const debezium = `{"source":{"id":"db"},"payload":{"id":"order","cents":500},"eventType":"paid"}`
	var none cap.Options
	wrapped := decoded{failed: `only in its member "payload"`}
	checkDecoded[payment](t, none, debezium, wrapped)
	checkDecoded[*payment](t, none, debezium, wrapped)
	checkDecoded[typedPayment](t, none, debezium, wrapped)
	checkDecoded[payment](t, none, `{"payload":{"id":"order","cents":500}}`, wrapped)

	checkDecoded[struct{ Payload payment }](t, none, debezium, decoded{handled: "{{order 500 }}"})
	checkDecoded[struct{ EventType string }](t, none, debezium, decoded{handled: "{paid}"})
	checkDecoded[struct {
		EventType string
		ID        string `json:",omitempty"`
		Cents     int    `json:",omitzero"`
	}](t, none, debezium, decoded{handled: "{paid  0}"})
	checkDecoded[struct {
		typedPayment

		Payload json.RawMessage
	}](t, none, debezium, decoded{handled: "{{ paid 0}"})
	checkDecoded[struct {
		typedPayment

		Others map[string]any `json:",embed"`
	}](t, none, debezium, decoded{handled: "cents:500"})
	checkDecoded[payment](t, none, `{"id":"refund","order":{"id":"order","cents":500}}`, decoded{handled: "{refund 0 }"})
	checkDecoded[payment](t, none, `{"id":"","cents":0,"eventType":"reset","before":{"id":"order","cents":500}}`, decoded{handled: "{ 0 reset}"})
	checkDecoded[payment](t, none, `{"eventType":"ping","source":{"id":"db"}}`, decoded{handled: "{ 0 ping}"})
}

func TestGzipIsExpandedForAHandlerThatCannotTakeIt(t *testing.T) {
	t.Parallel()
	body := gzipped(t, `{"id":"order","amount":5}`+strings.Repeat(" ", 975))
	checkDecoded[testrig.Invoice](t, cap.Options{MaxReceivedBodySize: 1000}, body, decoded{handled: "{order 5}"})
	checkDecoded[testrig.Invoice](t, cap.Options{MaxReceivedBodySize: 999}, body, decoded{failed: "raise Options.MaxReceivedBodySize"})
	checkDecoded[testrig.Invoice](t, cap.Options{}, body[:len(body)-4], decoded{failed: "gzip: unexpected EOF"})
	checkDecoded[string](t, cap.Options{}, body, decoded{handled: body}, subscribe.Codec(transport.Bytes))
}

func TestBodyOfWhichNoFieldMatchesCannotBeDecoded(t *testing.T) {
	t.Parallel()
	var none cap.Options
	type order struct {
		testrig.Invoice

		Lines []string
	}
	type patch struct {
		Name *string
		Age  int `json:"age,omitempty"`
	}
	missing := decoded{failed: "pointers or give them omitempty"}
	checkDecoded[testrig.Invoice](t, none, `{"total":5}`, missing)
	checkDecoded[*testrig.Invoice](t, none, `{"total":5}`, missing)
	checkDecoded[testrig.Invoice](t, none, ``, decoded{failed: "take a pointer"})
	checkDecoded[struct{ ID string }](t, none, `null`, decoded{failed: "omitempty"})
	checkDecoded[struct{ ID string }](t, none, `{"total":5}`, decoded{handled: "{}", warned: "no field of a body matches"})

	checkDecoded[testrig.Invoice](t, none, `{}`, decoded{handled: "{ 0}"}) // all of its values are omitted zeros
	checkDecoded[order](t, none, `{"total":5,"lines":["lamp"]}`, decoded{handled: "[lamp]"})
	checkDecoded[order](t, none, `{"total":5,"lines":null}`, decoded{handled: "[]"})
	checkDecoded[testrig.Invoice](t, none, `{"AMOUNT":0}`, decoded{handled: "{ 0}"})
	checkDecoded[order](t, none, `{"amount":0,"lines":["lamp"]}`, decoded{handled: "[lamp]"})
	checkDecoded[*testrig.Invoice](t, none, ``, decoded{handled: "<nil>"})
	checkDecoded[patch](t, none, `{}`, decoded{handled: "{<nil> 0}"})
	checkDecoded[patch](t, none, `null`, decoded{handled: "{<nil> 0}"})
	checkDecoded[struct{}](t, none, `{"total":5}`, decoded{handled: "{}"})
}

func TestScheduleWithoutAPayloadRunsAHandlerWithSettings(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		j := testrig.NewJournal()
		opts := cap.Options{Schedules: []cap.Schedule{{Name: "sweep", Topic: "t", Every: time.Hour}}}
		testrig.Running(t, opts, subscribe.To("t", func(ctx context.Context, settings struct{ Days, Limit int }) error {
			return j.Handler(ctx, fmt.Sprint(settings))
		}))
		testrig.Elapse(time.Hour + time.Minute)
		j.Is(t, "{0 0}")
	})
}

func TestFieldWithOtherDelimitersCannotBeDecoded(t *testing.T) {
	t.Parallel()
	var none cap.Options
	type payment struct{ ID, AmountCents int }
	const body = `{"id":1,"amount_cents":5}`
	misspelled := decoded{failed: `AmountCents empty; give that field the tag json:"amount_cents"`}
	checkDecoded[payment](t, none, body, misspelled)
	checkDecoded[struct{ AmountCents int }](t, none, body, misspelled)
	checkDecoded[[]payment](t, none, "["+body+"]", misspelled)
	checkDecoded[payment](t, none, `{"specversion":"1.0","id":"event","source":"/shop","type":"paid","data":`+body+`}`, misspelled)
	checkDecoded[payment](t, none, `{"_id":2,"id":1}`, decoded{handled: "{1 0}"})
}

func TestValidateMessagesOnReceipt(t *testing.T) {
	t.Parallel()
	check := cap.Options{ValidateMessages: true}
	checkDecoded[testrig.Invoice](t, check, `{"amount":5}`, decoded{handled: "{ 5}"})
	checkDecoded[testrig.Invoice](t, check, `{"id":"order"}`, decoded{failed: "no amount"})
	checkDecoded[*testrig.Invoice](t, check, `null`, decoded{failed: "is null"})
	checkDecoded[struct{ ID string }](t, check, ``, decoded{failed: "empty or null"})
	checkDecoded[*struct{ ID string }](t, check, ``, decoded{handled: "<nil>"})
}

func TestValidateMessagesOnPublish(t *testing.T) {
	t.Parallel()
	r := testrig.New(t, cap.Options{ValidateMessages: true})
	for _, msg := range []any{testrig.Invoice{}, &testrig.Invoice{}} {
		if err := r.Publish(t.Context(), cap.NoTx, "t", msg); !errors.Is(err, testrig.ErrNoAmount) {
			t.Errorf("%T: %v", msg, err)
		}
	}
	testrig.MustDo(t, r.Publish(t.Context(), cap.NoTx, "t", testrig.Invoice{Amount: 5}))
	testrig.MustDo(t, r.Publish(t.Context(), cap.NoTx, "t", nil))
	testrig.MustDo(t, testrig.New(t, cap.Options{}).Publish(t.Context(), cap.NoTx, "t", testrig.Invoice{}))
}

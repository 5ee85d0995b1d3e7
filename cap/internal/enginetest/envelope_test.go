package enginetest

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/internal/testrig"
	"github.com/capbus/gocap/codec/cloudevent"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
)

const eventHead = `{"specversion":"1.0","id":"event","source":"/shop","type":"placed"`

func TestStructForAnEnvelopeKeepsItWhenAnOptionalMemberIsMissing(t *testing.T) {
	t.Parallel()
	var none cap.Options
	checkDecoded[struct{ ID, Type, Tenant string }](t, none, eventHead+`,"data":{"id":"order"}}`, decoded{handled: "{event placed }", warned: "CloudEvent"})
	checkDecoded[struct{ MessageID, CorrelationID, RequestID string }](t, none,
		`{"messageId":"m","correlationId":"c","messageType":["urn:message:Shop:Invoice"],"message":{"correlationId":"c"}}`,
		decoded{handled: "{m c }", warned: "MassTransit"})
}

func TestEventWithoutFittingDataIsNotMisreadSilently(t *testing.T) {
	t.Parallel()
	var none cap.Options
	checkDecoded[testrig.Invoice](t, none, eventHead+`,"data":{"total":5}}`, decoded{handled: "{event 0}", warned: "CloudEvent"})
	checkDecoded[int](t, none, eventHead+`}`, decoded{failed: "cannot be decoded"})
	checkDecoded[int](t, none, eventHead+`,"data":null}`, decoded{failed: "cannot be decoded"})
}

func TestEnvelopeThatABusPublishesAsItsOwnTypeStaysClosed(t *testing.T) {
	t.Parallel()
	type Event struct{ ID, Type string }
	synctest.Test(t, func(t *testing.T) {
		j := testrig.NewJournal()
		r := testrig.Running(t, cap.Options{}, subscribe.To("t", func(ctx context.Context, e Event) error { return j.Handler(ctx, fmt.Sprint(e)) }))
		sendForeign(t, r, "1", eventHead+`,"data":{"amount":5}}`,
			map[string]string{transport.HeaderType: "Event", transport.HeaderSentTime: "now", "content-type": "application/cloudevents+json"})
		testrig.WantOneWith(t, j.All(), "{event placed}")
	})
}

type selfDecoding struct{ Amount int }

func (s *selfDecoding) UnmarshalJSON(body []byte) error {
	type plain selfDecoding
	return json.Unmarshal(body, (*plain)(s))
}

type reference[T any] struct{ ID T }

func checkEventRoundTrip[T comparable](t *testing.T, sent T) {
	t.Helper()
	synctest.Test(t, func(t *testing.T) {
		j := testrig.NewJournal()
		r := testrig.Running(t, cap.Options{}, subscribe.To("t", func(ctx context.Context, v T) error { return j.Handler(ctx, fmt.Sprint(v)) }))
		testrig.MustDo(t, r.Publish(t.Context(), cap.NoTx, "t", sent, cap.WithCloudEvent(cloudevent.Event{Source: "/shop"}, cloudevent.Structured)))
		testrig.Elapse(time.Second)
		testrig.WantOneWith(t, j.All(), fmt.Sprint(sent))
	})
}

func TestStructuredEventReachesAHandlerOfAnyPublishedType(t *testing.T) {
	t.Parallel()
	type document struct {
		ID   string
		Data string `json:"data,omitempty"`
	}
	checkEventRoundTrip(t, document{ID: "a"})
	checkEventRoundTrip(t, selfDecoding{5})
	checkEventRoundTrip(t, reference[string]{"a"})
	checkEventRoundTrip(t, 5)
}

func TestBinaryEventsThatCarryTheSameEventAreNoDuplicates(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		j := testrig.NewJournal()
		r := testrig.Running(t, cap.Options{}, subscribe.To("t", func(ctx context.Context, m *cap.Message) error { return j.Handler(ctx, m.ID) }))
		for _, id := range []string{"1", "2"} {
			sendForeign(t, r, id, eventHead+`}`, map[string]string{
				"ce_specversion": "1.0", "ce_id": id, "ce_source": "/audit", "ce_type": "seen", "content-type": "application/json",
			})
		}
		sendForeign(t, r, "3", eventHead+`}`, map[string]string{
			"ce_specversion": "1.0", "ce_id": "1", "ce_source": "/audit", "ce_type": "seen", "Content-Type": "Application/CloudEvents+json",
		})
		if got := j.All(); !slices.Equal(got, []string{"/audit 1", "/audit 2", "/shop event"}) {
			t.Errorf("handled %q", got)
		}
	})
}

func TestReplyToAForeignEventNamesTheIDThatItsSenderGave(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		j := testrig.NewJournal()
		r := testrig.Running(t, cap.Options{AllowedReplyTopics: []string{"answer"}},
			subscribe.Reply("t", func(_ context.Context, m *cap.Message) (string, error) { return m.Headers[transport.HeaderID], nil }),
			subscribe.To("answer", func(ctx context.Context, m *cap.Message) error {
				return j.Handler(ctx, m.Headers[transport.HeaderCorrelationID]+" "+string(m.Body))
			}))
		sendForeign(t, r, "100", eventHead+`}`, map[string]string{transport.HeaderID: "100", transport.HeaderReplyTo: "answer"})
		testrig.WantOneWith(t, j.All(), `100 "100"`)
	})
}

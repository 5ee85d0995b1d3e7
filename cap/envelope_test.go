package cap_test

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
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
	checkDecoded[invoice](t, none, eventHead+`,"data":{"total":5}}`, decoded{handled: "{event 0}", warned: "CloudEvent"})
	checkDecoded[int](t, none, eventHead+`}`, decoded{failed: "cannot be decoded"})
	checkDecoded[int](t, none, eventHead+`,"data":null}`, decoded{failed: "cannot be decoded"})
}

func TestEnvelopeThatABusPublishesAsItsOwnTypeStaysClosed(t *testing.T) {
	t.Parallel()
	type Event struct{ ID, Type string }
	synctest.Test(t, func(t *testing.T) {
		j := newJournal()
		r := running(t, cap.Options{}, subscribe.To("t", func(ctx context.Context, e Event) error { return j.handler(ctx, fmt.Sprint(e)) }))
		r.sendForeign(t, "1", eventHead+`,"data":{"amount":5}}`,
			map[string]string{transport.HeaderType: "Event", transport.HeaderSentTime: "now", "content-type": "application/cloudevents+json"})
		wantOneWith(t, j.all(), "{event placed}")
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
		j := newJournal()
		r := running(t, cap.Options{}, subscribe.To("t", func(ctx context.Context, v T) error { return j.handler(ctx, fmt.Sprint(v)) }))
		mustDo(t, r.Publish(t.Context(), cap.NoTx, "t", sent, cap.WithCloudEvent(cloudevent.Event{Source: "/shop"}, cloudevent.Structured)))
		elapse(time.Second)
		wantOneWith(t, j.all(), fmt.Sprint(sent))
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
		j := newJournal()
		r := running(t, cap.Options{}, subscribe.To("t", func(ctx context.Context, m *cap.Message) error { return j.handler(ctx, m.ID) }))
		for _, id := range []string{"1", "2"} {
			r.sendForeign(t, id, eventHead+`}`, map[string]string{
				"ce_specversion": "1.0", "ce_id": id, "ce_source": "/audit", "ce_type": "seen", "content-type": "application/json",
			})
		}
		r.sendForeign(t, "3", eventHead+`}`, map[string]string{
			"ce_specversion": "1.0", "ce_id": "1", "ce_source": "/audit", "ce_type": "seen", "Content-Type": "Application/CloudEvents+json",
		})
		if got := j.all(); !slices.Equal(got, []string{"/audit 1", "/audit 2", "/shop event"}) {
			t.Errorf("handled %q", got)
		}
	})
}

func TestReplyToAForeignEventNamesTheIDThatItsSenderGave(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		j := newJournal()
		r := running(t, cap.Options{AllowedReplyTopics: []string{"answer"}},
			subscribe.Reply("t", func(_ context.Context, m *cap.Message) (string, error) { return m.Headers[transport.HeaderID], nil }),
			subscribe.To("answer", func(ctx context.Context, m *cap.Message) error {
				return j.handler(ctx, m.Headers[transport.HeaderCorrelationID]+" "+string(m.Body))
			}))
		r.sendForeign(t, "100", eventHead+`}`, map[string]string{transport.HeaderID: "100", transport.HeaderReplyTo: "answer"})
		wantOneWith(t, j.all(), `100 "100"`)
	})
}

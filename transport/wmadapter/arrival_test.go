package wmadapter

import (
	"testing"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/capbus/gocap/internal/message/wire"
	"github.com/capbus/gocap/transport"
)

func withOrderHeaders(body string) *message.Message {
	return outgoing(&transport.Message{ID: "1", Topic: "order", Headers: map[string]string{transport.HeaderSentTime: "now"}, Body: []byte(body)})
}

func TestSubscriptionThatContradictsTheHeadersIsMarked(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		wildcards bool
		topics    []string // the first delivers
		want      string
	}{
		{false, []string{"order", "item"}, ""},
		{false, []string{"item", "order"}, "item"},
		{true, []string{"item", "order"}, ""},
		{true, []string{"item"}, "item"},
		{true, []string{"item", "other"}, unknownWord},
	} {
		r := &receiver{t: &Transport{cfg: Config{Wildcards: c.wildcards}}, topics: c.topics}
		if m := (&item{r: r, topic: c.topics[0], wm: withOrderHeaders("a")}).message(); m.Topic != "order" || wire.ArrivedOn(m.Headers) != c.want {
			t.Errorf("%+v: topic %s, headers %v", c, m.Topic, m.Headers)
		}
	}
}

func TestLateAckDoesNotApplyToAnotherBody(t *testing.T) {
	t.Parallel()
	acked := &item{topic: "item", wm: withOrderHeaders("a")}
	r := &receiver{pendingAcks: map[string]struct{}{acked.key(): {}}}
	if r.returned("item", withOrderHeaders("b")) || !r.returned("item", withOrderHeaders("a")) {
		t.Error("the ack was not kept for the message that it belongs to")
	}
}

package cap_test

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/internal/testrig"
	"github.com/capbus/gocap/internal/message/wire"
	"github.com/capbus/gocap/processor"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/memqueue"
)

func TestPublishingSeesABatchOnceAfterPublish(t *testing.T) {
	t.Parallel()
	var calls []string
	r := testrig.New(t, cap.Options{SendTrace: &processor.Trace{
		Publish: func(_ context.Context, m *cap.Message) { calls = append(calls, "publish "+m.Topic) },
		Publishing: func(_ context.Context, msgs []*cap.Message) func(error) {
			calls = append(calls, "publishing "+msgs[0].Topic+msgs[1].Topic)
			return func(err error) { calls = append(calls, fmt.Sprint("done ", err)) }
		},
	}})
	if err := r.PublishMany(t.Context(), cap.NoTx, cap.Outgoing{Topic: "a", Msg: 1}, cap.Outgoing{Topic: "b", Msg: 2}); err != nil {
		t.Fatal(err)
	}
	if want := []string{"publish a", "publish b", "publishing ab", "done <nil>"}; !slices.Equal(calls, want) {
		t.Errorf("calls: %q, want %q", calls, want)
	}
}

func TestHeadersAddedByPublishingAreChecked(t *testing.T) {
	t.Parallel()
	longest := strings.Repeat("n", transport.MaxTopicBytes)
	for _, c := range []struct {
		name, value string
		valid       bool
	}{
		{"plain", "x", true},
		{longest, "x", true},
		{"größe", `"<é>"`, true},
		{"", "x", false},
		{longest + "n", "x", false},
		{"nul", "\x00", false},
		{"utf8", "\xff", false},
		{transport.HeaderID, "other", false},
		{transport.HeaderTopic, "other", false},
		{transport.HeaderKey, "other", false},
		{"large", strings.Repeat("x", 1024), false},
	} {
		var result error
		r := testrig.New(t, cap.Options{MaxHeaderBytes: 1024, SendTrace: &processor.Trace{
			Publishing: func(_ context.Context, msgs []*cap.Message) func(error) {
				msgs[1].Headers[c.name] = c.value
				return func(err error) { result = err }
			},
		}})
		err := r.PublishMany(t.Context(), cap.NoTx, cap.Outgoing{Topic: "a", Msg: 1}, cap.Outgoing{Topic: "b", Msg: 2, Opts: []cap.PublishOption{cap.WithKey("k")}})
		rows := r.Store.Records(storage.Outbox)
		if !c.valid {
			if err == nil || !strings.Contains(err.Error(), "message 1 (b)") || !errors.Is(err, result) || len(rows) != 0 {
				t.Errorf("header %q: error %v, the hook got %v, %d rows", c.name, err, result, len(rows))
			}
			continue
		}
		if err != nil || len(rows) != 2 {
			t.Fatalf("header %q: error %v, %d rows", c.name, err, len(rows))
		}
		if stored, err := wire.DecodeHeaders(rows[1].Headers); err != nil || stored[c.name] != c.value {
			t.Errorf("header %q: stored %v, %v", c.name, stored, err)
		}
	}
}

func TestAHookMayAddAKeyHeader(t *testing.T) {
	t.Parallel()
	r := testrig.New(t, cap.Options{SendTrace: &processor.Trace{Publish: func(_ context.Context, m *cap.Message) { m.Headers[transport.HeaderKey] = "k" }}})
	if err := r.Publish(t.Context(), cap.NoTx, "order", 1); err != nil {
		t.Error(err)
	}
}

func TestAPublishHookCannotReplaceAMessage(t *testing.T) {
	t.Parallel()
	r := testrig.New(t, cap.Options{SendTrace: &processor.Trace{Publishing: func(_ context.Context, msgs []*cap.Message) func(error) {
		*msgs[0] = cap.Message{}
		return func(error) { panic("a faulty hook") }
	}}})
	if err := r.Publish(t.Context(), cap.NoTx, "order", 1); err != nil {
		t.Fatal(err)
	}
	row := r.Store.Records(storage.Outbox)[0]
	if headers, err := wire.DecodeHeaders(row.Headers); err != nil || headers[transport.HeaderTopic] != "order" || string(row.Body) != "1" {
		t.Errorf("stored the headers %v and the body %q, %v", headers, row.Body, err)
	}
}

// refusingTransport refuses every message, and names its header "tenant".
type refusingTransport struct{ transport.Transport }

func (refusingTransport) Validate(m *transport.Message) error {
	return errors.New("refused " + m.Headers["tenant"])
}

func TestTheTransportValidatesAMessageAfterTheHooks(t *testing.T) {
	t.Parallel()
	r := testrig.New(t, cap.Options{
		Transport: refusingTransport{memqueue.New(memqueue.Config{})},
		SendTrace: &processor.Trace{Publish: func(_ context.Context, m *cap.Message) { m.Headers["tenant"] = "from-hook" }},
	})
	err := r.Publish(t.Context(), cap.NoTx, "order", 1)
	if rows := r.Store.Records(storage.Outbox); err == nil || !strings.Contains(err.Error(), "refused from-hook") || len(rows) != 0 {
		t.Errorf("error %v, %d rows", err, len(rows))
	}
}

func TestHooksNeedNoCallback(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		j := &steps{}
		r := testrig.New(t, cap.Options{
			SendTrace: &processor.Trace{Publishing: func(context.Context, []*cap.Message) func(error) { panic("a faulty hook") }},
			HandleTrace: &subscribe.Trace{Handle: func(ctx context.Context, _ subscribe.Info) (context.Context, func(error)) {
				return context.WithValue(ctx, spanKey{}, "hook"), nil
			}},
		}, subscribe.To("order", func(ctx context.Context, _ int) error {
			j.add("handler in %v", ctx.Value(spanKey{}))
			return nil
		}, subscribe.Group("g"))).Started(t)
		if err := r.Publish(t.Context(), cap.NoTx, "order", 1); err != nil {
			t.Fatal(err)
		}
		time.Sleep(5 * time.Second)
		if !j.has("handler in hook") {
			t.Errorf("the handler saw %q", j.lines)
		}
	})
}

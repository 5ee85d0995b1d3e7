package cap_test

import (
	"bytes"
	"context"
	"encoding/json"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/internal/testrig"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
)

func TestACodecForAMessageAndItsHandler(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		blob := []byte("\x00\xff{")
		j := testrig.NewJournal()
		var got []byte
		r := testrig.Running(t, cap.Options{},
			subscribe.To("blob", func(_ context.Context, b []byte) error { got = b; return nil }, subscribe.Codec(transport.Bytes)),
			subscribe.To("text", j.Handler))
		if err := r.PublishMany(t.Context(), cap.NoTx,
			cap.Outgoing{Topic: "blob", Msg: blob, Opts: []cap.PublishOption{cap.WithCodec(transport.Bytes)}},
			cap.Outgoing{Topic: "text", Msg: "as ever"}); err != nil {
			t.Fatal(err)
		}
		testrig.Elapse(time.Second)
		if !bytes.Equal(got, blob) || !slices.Equal(j.All(), []string{"as ever"}) {
			t.Errorf("handled %q and %q", got, j.All())
		}
		if want := []string{`"as ever"`, string(blob)}; !slices.Equal(r.Sent(), slices.Sorted(slices.Values(want))) {
			t.Errorf("bodies %q, want %q", r.Sent(), want)
		}
		for name, err := range map[string]error{
			"WithCodec: the codec is nil":           r.Publish(t.Context(), cap.NoTx, "t", "m", cap.WithCodec(nil)),
			"[]byte or a string, not a map[string]": r.Publish(t.Context(), cap.NoTx, "t", map[string]int{}, cap.WithCodec(transport.Bytes)),
		} {
			if err == nil || !strings.Contains(err.Error(), name) {
				t.Errorf("%v, want an error that says %q", err, name)
			}
		}
	})
}

func TestARawMessageIsTheBodyByteForByte(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const body = `{ "sum": 1.50, "note": "<&>" }`
		var got []string
		r := testrig.Running(t, cap.Options{},
			subscribe.To("t", func(_ context.Context, m *cap.Message) error { got = append(got, string(m.Body)); return nil }))
		if err := r.Publish(t.Context(), cap.NoTx, "t", json.RawMessage(body)); err != nil {
			t.Fatal(err)
		}
		testrig.Elapse(time.Second)
		if !slices.Equal(got, []string{body}) {
			t.Errorf("handled %q, want %q", got, body)
		}
	})
}

// A body that does not decode fails permanently, stays as it came, and is handled
// when it is requeued after the handler was fixed.
func TestABodyThatDoesNotDecodeCanBeRequeuedAfterTheFix(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const body = `{"id": "seven", "new": true}`
		var failures []cap.FailedInfo
		old := testrig.New(t, cap.Options{FailedThresholdCallback: func(_ context.Context, info cap.FailedInfo) { failures = append(failures, info) }},
			subscribe.To("t", func(context.Context, struct{ ID int }) error { t.Error("it was handled"); return nil }))
		if err := old.Start(t.Context()); err != nil {
			t.Fatal(err)
		}
		if err := old.Publish(t.Context(), cap.NoTx, "t", json.RawMessage(body)); err != nil {
			t.Fatal(err)
		}
		testrig.Elapse(time.Minute)
		row := old.Row(t, storage.Inbox)
		if !row.Final || row.Status != storage.Failed || row.Retries != 1 || string(row.Body) != body {
			t.Errorf("row: final %t, %v, %d attempts, body %s", row.Final, row.Status, row.Retries, row.Body)
		}
		if len(failures) != 1 || string(failures[0].Message.Body) != body || strings.Contains(failures[0].LastError, "seven") {
			t.Errorf("callbacks %+v, want one, with its body, which the error does not quote", failures)
		}
		if err := old.Stop(t.Context()); err != nil {
			t.Fatal(err)
		}
		j := testrig.NewJournal()
		fixed := old.Again(t, cap.Options{}, subscribe.To("t", func(ctx context.Context, v struct{ ID json.RawMessage }) error {
			return j.Handler(ctx, string(v.ID))
		})).Started(t)
		o := fixed.MustOperator(t)
		testrig.Done(t, 1)(o.Requeue(t.Context(), operator.Received, testrig.Only(t, o, operator.Received, operator.Failed).ID))
		testrig.Elapse(time.Second)
		if got := j.All(); !slices.Equal(got, []string{`"seven"`}) {
			t.Errorf("handled %q", got)
		}
		testrig.Only(t, o, operator.Received, operator.Succeeded)
	})
}

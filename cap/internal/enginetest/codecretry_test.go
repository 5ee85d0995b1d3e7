package enginetest

import (
	"context"
	"encoding/json"
	"errors"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/internal/testrig"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
)

// registryCodec fails its first call of Decode.
type registryCodec struct {
	transport.Codec

	err    error
	called atomic.Bool
}

func (c *registryCodec) Decode(body []byte, v any) error {
	if !c.called.Swap(true) {
		return c.err
	}
	return c.Codec.Decode(body, v)
}

func TestACodecCanAskForARetry(t *testing.T) {
	t.Parallel()
	type event = map[string]any
	// After any other error, the decoder would try the data of this CloudEvent instead.
	body := json.RawMessage(`{"specversion":"1.0","id":"whole","source":"s","type":"t","data":{"id":"data"}}`)
	for _, err := range []error{subscribe.RetryAfter(time.Minute, errors.New("no registry")), subscribe.Snooze(time.Minute)} {
		for _, kind := range []string{"plain", "batch"} {
			synctest.Test(t, func(t *testing.T) {
				handled := testrig.NewJournal()
				handle := func(ctx context.Context, e event) error { return handled.Handler(ctx, e["id"].(string)) }
				r := testrig.Running(t, cap.Options{Codec: &registryCodec{Codec: transport.JSON, err: err}}, map[string]subscribe.Subscription{
					"plain": subscribe.To("t", handle),
					"batch": subscribe.ToBatch("t", func(ctx context.Context, all []event) error { return handle(ctx, all[0]) }),
				}[kind])
				testrig.MustDo(t, r.Publish(t.Context(), cap.NoTx, "t", body))
				testrig.Elapse(55 * time.Second)
				early := handled.All()
				testrig.Elapse(10 * time.Second)
				if got := handled.All(); len(early) > 0 || len(got) != 1 || got[0] != "whole" {
					t.Errorf("%s, %v: handled %q before the wait has ended, and %q after it", kind, err, early, got)
				}
			})
		}
	}
}

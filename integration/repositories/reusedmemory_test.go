package repositories

import (
	"context"
	"fmt"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/codec/encryption"
	"github.com/capbus/gocap/idempotency"
	"github.com/capbus/gocap/idempotency/gormtracker"
	"github.com/capbus/gocap/idempotency/memtracker"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testbuffer"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/saga"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/memstore"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/memqueue"
)

// These tests overwrite the memory of every argument once the call has returned.

// uncopiedBytes is a codec whose bodies share the caller's memory.
type uncopiedBytes struct{ transport.Codec }

func (uncopiedBytes) Encode(v any) ([]byte, error) { return v.([]byte), nil }

func TestArgumentsMayBeOverwritten(t *testing.T) {
	t.Parallel()
	for _, kind := range append(harness.Kinds(), "pgx", "memory") {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			var store storage.Storage = memstore.New(memstore.Config{})
			if kind != "memory" {
				store = newSite(t, kind).store
			}
			w := startWebService(t, store)
			w.checkPublishing()
			w.checkTimers()
			w.checkReplies()
			w.checkSagas()
		})
	}
}

type webService struct {
	*testing.T
	testbuffer.Request

	bus      *cap.Bus
	received chan string
	approval saga.Definition[string]
}

func startWebService(t *testing.T, store storage.Storage) *webService {
	t.Helper()
	w := &webService{T: t, received: make(chan string, 10)}
	w.approval = saga.Definition[string]{Name: "approval", Steps: []saga.Step[string]{
		{Name: "approve", Action: saga.Await(func(data *string, by string) { *data += " by " + by }), Timeout: time.Hour},
	}}
	record := func(ctx context.Context, m *cap.Message) error {
		w.received <- fmt.Sprintf("%s,%s,%s,%s", cap.TenantFromContext(ctx), m.Headers[transport.HeaderKey], m.Headers["color"], m.Body)
		return nil
	}
	echo := func(_ context.Context, text string) (string, error) { return text, nil }
	w.bus = harness.StartBus(t, store, memqueue.New(memqueue.Config{}),
		harness.WithSubscriptions(harness.Subscribe("event", record), subscribe.Reply("question", echo), subscribe.Replies("answer"), w.approval.Coordinator()),
		func(o *cap.Options) {
			o.PollInterval = harness.Never // a poll would find a message whose key the bus has lost
			o.FallbackWindow = 2 * harness.Never
			o.Timers = true
			o.TenantHeader = "tenant"
		})
	return w
}

// request overwrites the memory before the commit, and so before any engine can have read it.
func (w *webService) request(f work) {
	w.Helper()
	ctx := cap.ContextWithTenant(w.Context(), w.String("acme"))
	w.End()
	harness.Must(w.T, w.bus.JoinTx(ctx, func(ctx context.Context, _ cap.Tx) error {
		defer w.End()
		return f(ctx)
	}))
}

func (w *webService) wantMessage(want string) {
	w.Helper()
	if got := testwait.Receive(w.T, "the message "+want, w.received); got != want {
		w.Errorf("received %s, want %s", got, want)
	}
}

func (w *webService) checkPublishing() {
	options := []cap.PublishOption{cap.WithKey(w.String("key")), cap.WithHeader(w.String("color"), w.String("red")), cap.WithCodec(uncopiedBytes{})}
	w.request(func(ctx context.Context) error {
		return w.bus.Publish(ctx, nil, w.String("event"), w.Bytes("body"), options...)
	})
	w.wantMessage("acme,key,red,body")

	w.request(func(ctx context.Context) error {
		return w.bus.Publish(ctx, nil, w.String("event"), 1, cap.WithBinaryKey(w.Bytes("binary")))
	})
	w.wantMessage("acme,binary,,1")

	w.request(func(ctx context.Context) error {
		topic := cap.Topic[string]{Name: w.String("event"), Key: func(id string) string { return id }}
		return w.bus.PublishMany(ctx, nil, topic.Outgoing(w.String("typed")))
	})
	w.wantMessage(`acme,typed,,"typed"`)
}

func (w *webService) checkTimers() {
	timer := cap.WithTimer(w.String("reminder"))
	w.request(func(ctx context.Context) error {
		return w.bus.Publish(ctx, nil, w.String("event"), 1, timer, cap.WithDelay(time.Hour))
	})
	w.request(func(ctx context.Context) error {
		cancelled, err := w.bus.CancelTimer(ctx, nil, w.String("reminder"))
		if !cancelled {
			w.Error("the timer has lost its name")
		}
		return err
	})
}

func (w *webService) checkReplies() {
	id := cap.NewID()
	options := []cap.PublishOption{cap.WithID(w.String(id)), cap.WithReplyTo(w.String("answer"))}
	w.request(func(ctx context.Context) error {
		return w.bus.Publish(ctx, nil, w.String("question"), w.String("hello"), options...)
	})
	for range 2 {
		reply, err := cap.WaitReply[string](cap.ContextWithTenant(w.Context(), w.String("acme")), w.bus, w.String("answer"), w.String(id))
		w.End()
		if reply != "hello" || err != nil {
			w.Errorf("the reply is %q, %v", reply, err)
		}
	}
}

func (w *webService) checkSagas() {
	for _, id := range []string{"approved", "aborted"} {
		w.request(func(ctx context.Context) error {
			_, err := w.approval.StartWithHeaders(ctx, w.bus, nil, w.String(id), w.String("loan"), map[string]string{w.String("color"): w.String("red")})
			return err
		})
	}
	w.request(func(ctx context.Context) error {
		return w.approval.Signal(ctx, w.bus, nil, w.String("approved"), w.String("approve"), w.String("Ada"))
	})
	state, err := w.approval.Wait(w.Context(), w.bus, w.String("approved"))
	w.End()
	if err != nil || state.Data != "loan by Ada" {
		w.Errorf("the approved saga is %+v, %v", state, err)
	}

	harness.Must(w.T, w.approval.Abort(w.Context(), w.bus, w.String("aborted"), w.String("too late")))
	w.End()
	state, err = w.approval.Get(w.Context(), w.bus, "aborted")
	if err != nil || !strings.Contains(state.Reason, "too late") {
		w.Errorf("the aborted saga is %+v, %v", state, err)
	}
}

func TestKeysOfTrackersMayBeOverwritten(t *testing.T) {
	t.Parallel()
	stored := gormtracker.New(newSite(t, "sqlite").store.DB(), gormtracker.Config{})
	harness.Must(t, stored.Migrate(t.Context()))
	for _, tracker := range []idempotency.Tracker{stored, memtracker.New(memtracker.Config{})} {
		var request testbuffer.Request
		harness.Must(t, tracker.MarkAsProcessed(t.Context(), request.String("marked")))
		harness.Must(t, tracker.Once(t.Context(), request.String("once"), func(context.Context) error { return nil }))
		request.End()
		for _, key := range []string{"marked", "once"} {
			if done, err := tracker.HasProcessed(t.Context(), key); !done || err != nil {
				t.Errorf("%T has lost the key %s: %v", tracker, key, err)
			}
		}
	}
}

type countedKeys struct{ fetches atomic.Int64 }

func (*countedKeys) CurrentKeyID(context.Context, string) (string, error) { return "1", nil }

func (k *countedKeys) Key(context.Context, string, string) ([]byte, error) {
	k.fetches.Add(1)
	return []byte("a key of thirty-two bytes, fixed"), nil
}

func TestTenantOfACachedKeyMayBeOverwritten(t *testing.T) {
	t.Parallel()
	var keys countedKeys
	cipher := encryption.New(encryption.Config{Keys: &keys, Mode: encryption.Encrypt, CacheTime: time.Hour})
	for range 2 {
		var request testbuffer.Request
		_, err := cipher.Seal(t.Context(), &cap.Message{ID: cap.NewID(), Headers: map[string]string{"tenant": request.String("acme")}}, "tenant")
		harness.Must(t, err)
		request.End()
	}
	if n := keys.fetches.Load(); n != 1 {
		t.Errorf("the tenant's key was fetched %d times, want once", n)
	}
}

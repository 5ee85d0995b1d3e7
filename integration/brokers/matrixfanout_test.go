package brokers

import (
	"bytes"
	"context"
	"slices"
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/codec/encryption"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/storage/memstore"
	"github.com/capbus/gocap/subscribe"
)

func TestEncryptedRepliesAndBroadcastsOnEveryTransport(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	keys, err := encryption.NewKeyRing("k1", map[string][]byte{"k1": bytes.Repeat([]byte{1}, encryption.KeySize)})
	harness.Must(t, err)
	for _, tr := range matrixTransports() {
		t.Run(tr.name, func(t *testing.T) {
			t.Parallel()
			version := "m" + cap.NewID()[24:]
			addr, store := tr.place(t, version), memstore.New(memstore.Config{})
			broker, closeBroker, err := tr.open(addr, version)
			harness.Must(t, err)
			t.Cleanup(func() { harness.Must(t, closeBroker()) })
			var cache harness.Journal
			bus := harness.StartBus(t, store, broker, func(o *cap.Options) {
				o.Version, o.DefaultGroupName, o.TenantHeader = version, matrixGroup, "tenant"
				o.Encryption = encryption.New(encryption.Config{Keys: keys, Mode: encryption.RefusePlaintext})
			}, harness.WithSubscriptions(
				subscribe.Reply("matrix.asked", func(_ context.Context, what string) (string, error) { return "answer to " + what, nil }),
				subscribe.Replies("matrix.answered"), subscribe.To("matrix.asked", cache.Handle, subscribe.Broadcast(func(context.Context) {})),
			))
			var ids []string // not every transport keeps what is sent before its receivers are there
			testwait.Eventually(t, "a reply and a broadcast arrive", func() bool {
				ctx := cap.ContextWithTenant(t.Context(), "Zoë")
				ids = append(ids, cap.NewID())
				harness.Must(t, bus.Publish(ctx, cap.NoTx, "matrix.asked", "question", cap.WithID(ids[len(ids)-1]), cap.WithReplyTo("matrix.answered")))
				return slices.ContainsFunc(ids, func(id string) bool {
					ctx, cancel := context.WithTimeout(ctx, 200*time.Millisecond)
					defer cancel()
					got, _ := cap.WaitReply[string](ctx, bus, "matrix.answered", id)
					return got == "answer to question"
				}) && cache.Count("question") > 0
			})
		})
	}
}

package tx

import (
	"context"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/codec/encryption"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/saga"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport/memqueue"
)

// A transaction for n replies locks their sagas, records the successes, updates the sagas and publishes the next commands.
func TestRoundTripsOfABatchOfSagaReplies(t *testing.T) {
	t.Parallel()
	keys, err := encryption.NewKeyRing("k", map[string][]byte{"k": []byte("0123456789abcdefghijklmnopqrstuv")})
	harness.Must(t, err)
	for kind, want := range map[string]string{
		"postgres":      "BEGIN, SELECT {n} | UPDATE {n} | INSERT 0 {n} | INSERT 0 {n} | COMMIT",
		"mariadb":       "SET | START | SELECT | UPDATE {n} | INSERT {2n} | INSERT {n} | COMMIT", // an upsert counts each row twice
		harness.MongoDB: "startTransaction, update {n} | find | update {n} | update {n} | insert {n} | commitTransaction",
	} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			wantSagaTransaction(t, kind, want, func(*cap.Options) {})
		})
		t.Run(kind+" encrypted", func(t *testing.T) {
			t.Parallel()
			wantSagaTransaction(t, kind, want, func(o *cap.Options) { o.Encryption = encryption.New(encryption.Config{Keys: keys}) })
		})
	}
}

// wantSagaTransaction causes bursts of replies until a transaction for several of them has exactly these round
// trips. The first ones on a connection also prepare statements, and a stalled machine can end one early.
func wantSagaTransaction(t *testing.T, kind, want string, change func(*cap.Options)) {
	t.Helper()
	const burst = 16
	same := func(n int) int { return n }
	def := saga.Definition[int]{Name: "counted", Steps: []saga.Step[int]{
		{Name: "a", Timeout: time.Hour, Action: saga.Send("answered", same)},
		{Name: "b", Timeout: time.Hour, Action: saga.Send("unanswered", same)},
	}}
	var started, advanced atomic.Int64
	tr, queue := &transcript{kind: kind}, memqueue.New(memqueue.Config{})
	bus := harness.StartBus(t, harness.OpenAnyStore(t, kind, tr.newDSN(t), 8), queue, change, harness.WithSubscriptions(def.Coordinator(subscribe.Group("coordinator"))))
	harness.StartBus(t, harness.NewStore(t, "sqlite"), queue, change, harness.WithSubscriptions(
		saga.Participant("answered", func(context.Context, int) error { return nil }, subscribe.Group("g"), subscribe.SharedTx(burst)),
		harness.Subscribe("unanswered", func(context.Context, *cap.Message) error { advanced.Add(1); return nil })))
	var text string
	found := testwait.NewBudget(testwait.Timeout).Poll(func() bool {
		harness.Must(t, bus.InTx(t.Context(), func(ctx context.Context, tx cap.Tx) (err error) {
			for i := int64(0); i < burst && err == nil; i++ {
				_, err = def.Start(ctx, bus, tx, strconv.FormatInt(started.Load()+i, 10), 0)
			}
			return err
		}))
		started.Add(burst)
		testwait.Eventually(t, "the replies are applied", func() bool { return advanced.Load() >= started.Load() })
		text = tr.take()
		for n := 4; n <= burst; n++ {
			if strings.Contains(text, strings.NewReplacer("{n}", strconv.Itoa(n), "{2n}", strconv.Itoa(2*n)).Replace("| "+want+" |")) {
				return true
			}
		}
		return false
	})
	if !found {
		t.Errorf("no transaction was %q; the last burst took:\n%s", want, text)
	}
}

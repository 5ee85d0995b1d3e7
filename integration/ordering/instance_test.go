package ordering

import (
	"bufio"
	"context"
	"errors"
	"log/slog"
	"math/rand/v2"
	"os"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport/memqueue"
)

// lease is the FallbackWindow of the instances.
const lease = 3 * time.Second

// turn is a message: the n-th of its key.
type turn struct {
	Key string
	N   int
}

// rejected are messages that fail permanently.
func (m turn) rejected() bool { return m.N%50 == 33 }

// instance runs a bus until its input says stop, and publishes on command.
func instance(db string) error {
	ctx := context.Background()
	b, err := open(db)
	if err != nil {
		return err
	}
	store, h := b.store(), handler{b}
	opts := cap.Options{
		Storage: store, Transport: memqueue.New(memqueue.Config{}), Registry: &subscribe.Registry{},
		Subscriptions: []subscribe.Subscription{subscribe.To("turn", sometimesSlow(h.handle),
			subscribe.Ordered(), subscribe.Group("ordering"))},
		Logger:         slog.New(slog.NewTextHandler(harness.LogOutput(), &slog.HandlerOptions{Level: slog.LevelWarn})),
		FallbackWindow: lease, PollInterval: 200 * time.Millisecond, FailedRetryInterval: 100 * time.Millisecond,
		ImmediateRetries: 1, Concurrency: 8, MaxInboxBacklog: 2000, MaxOrderedBacklog: 4000, SkipMigrations: true,
	}
	if os.Getenv(runsEnv) != "" {
		opts.KeyRun = 20
		opts.Subscriptions[0] = subscribe.ToBatch("turn", sometimesSlow(h.handleBatch),
			subscribe.Ordered(), subscribe.Group("ordering"), subscribe.Batch(16, time.Millisecond))
	}
	bus, err := cap.New(opts)
	if err == nil {
		err = testenv.Started(ctx, bus)
	}
	if err != nil {
		return err
	}
	harness.Println("ready")
	in := bufio.NewScanner(os.Stdin)
	in.Buffer(nil, 1<<20)
	var under sync.WaitGroup
	for in.Scan() && in.Text() != "stop" {
		line := in.Text()
		under.Go(func() {
			id, batch := parse(line)
			if err := publish(ctx, b, bus, batch); err != nil {
				harness.Println("failed", id, strings.ReplaceAll(err.Error(), "\n", " "))
				return
			}
			harness.Println("done", id)
		})
	}
	under.Wait()
	return errors.Join(bus.Stop(ctx), store.Close())
}

// sometimesSlow makes a handler wait during one of every four seconds of its process, so
// that the instance shares rows which it had kept while it was fast.
func sometimesSlow[T any](next func(context.Context, T) error) func(context.Context, T) error {
	begun := time.Now()
	return func(ctx context.Context, m T) error {
		if time.Since(begun)/time.Second%4 == 1 {
			time.Sleep(150 * time.Millisecond)
		}
		return next(ctx, m)
	}
}

type handler struct{ books books }

// handle notes the message in its transaction. Some runs fail, before or after.
func (h handler) handle(ctx context.Context, m turn) error {
	tx, err := cap.TxFromContext(ctx)
	if err != nil {
		return err
	}
	if m.rejected() {
		return subscribe.Reject(errors.New("never"))
	}
	lot := rand.IntN(60) //nolint:gosec // a lot
	if lot == 0 {
		return errors.New("before")
	}
	if err := h.books.addHandled(tx, m); err != nil {
		return err
	}
	switch lot {
	case 1:
		return errors.New("after")
	case 2:
		return subscribe.Snooze(5 * time.Millisecond)
	}
	return nil
}

// handleBatch names the failed messages, or in half of the calls returns only the first error.
func (h handler) handleBatch(ctx context.Context, batch []turn) error {
	failed, names := subscribe.BatchErrors{}, rand.IntN(2) == 0 //nolint:gosec // a lot
	for i, m := range batch {
		if failed[i] = h.handle(ctx, m); failed[i] != nil && !names {
			return failed[i]
		}
	}
	return failed
}

// publish writes a batch in one transaction.
func publish(ctx context.Context, b books, bus *cap.Bus, batch []turn) error {
	return bus.InTx(ctx, func(ctx context.Context, tx cap.Tx) error {
		msgs := make([]cap.Outgoing, len(batch))
		for i, m := range batch {
			msgs[i] = cap.Outgoing{Topic: "turn", Msg: m, Opts: []cap.PublishOption{cap.WithKey(m.Key)}}
		}
		if err := b.addSent(tx, batch); err != nil {
			return err
		}
		return bus.PublishMany(ctx, tx, msgs...)
	})
}

// parse reads a line: a number, and key:n for each message.
func parse(line string) (id string, batch []turn) {
	id, rest, _ := strings.Cut(line, " ")
	for word := range strings.FieldsSeq(rest) {
		key, text, _ := strings.Cut(word, ":")
		n, err := strconv.Atoi(text)
		if err != nil {
			panic("input: " + word)
		}
		batch = append(batch, turn{key, n})
	}
	return id, batch
}

package delivery

import (
	"context"
	"errors"
	"io/fs"
	"net/url"
	"slices"
	"sync"
	"testing"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport/memqueue"
)

// waitReceived waits until the inbox has n messages of topic a in the states, and returns them oldest first.
func waitReceived(t *testing.T, op *operator.Operator, n int, states ...operator.State) (found []*operator.Message) {
	t.Helper()
	testwait.Eventually(t, "the inbox has the messages", func() bool {
		l, err := op.List(t.Context(), operator.Filter{Box: operator.Received, Topic: "a", States: states}, operator.Page{Oldest: true})
		harness.Must(t, err)
		found = l.Messages
		return len(found) == n
	})
	return found
}

func publishWithKey(t *testing.T, bus *cap.Bus, bodies ...string) {
	t.Helper()
	for _, body := range bodies {
		harness.Must(t, bus.Publish(t.Context(), cap.NoTx, "a", body, cap.WithKey("k")))
	}
}

func TestSharedTransactionCannotCommitAWithdrawnMessage(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	test := func(t *testing.T, kind string) (shared bool) {
		t.Helper()
		var effects harness.Journal
		var first storage.Tx
		entered, release := make(chan struct{}), make(chan struct{})
		var block sync.Once
		store, queue := harness.OpenAnyStore(t, kind, harness.NewDSN(t, kind), 8), memqueue.New(memqueue.Config{})
		bus := harness.StartBus(t, store, queue, harness.WithSubscriptions(
			harness.Subscribe("effect", effects.Handle, subscribe.Ordered()),
			harness.Subscribe("a", func(ctx context.Context, s string) error {
				tx, err := storage.TxFromContext(ctx)
				if err != nil {
					return err
				}
				switch s {
				case "bad":
					return subscribe.Reject(errors.New("bad"))
				case "given up":
					first = tx
				case "last":
					block.Do(func() { shared = tx == first; close(entered); <-release })
				}
				return cap.BusFromContext(ctx).Publish(ctx, tx.Value(), "effect", s, cap.WithKey("k"))
			}, subscribe.Ordered(), subscribe.HoldOnFailure(), subscribe.SharedTx(10))))
		op, err := bus.Operator()
		harness.Must(t, err)
		publishWithKey(t, bus, "bad", "alone", "given up", "kept", "erased", "last")
		waitReceived(t, op, 1, operator.Failed)
		rows := waitReceived(t, op, 6)
		act := func(action func(context.Context, operator.Box, ...string) (operator.Result, error), i int) error {
			res, err := action(t.Context(), operator.Received, rows[i].ID)
			return errors.Join(err, res.Err())
		}
		harness.Must(t, act(op.GiveUp, 0))
		if <-entered; !shared {
			close(release)
			return false
		}
		err = errors.Join(act(op.GiveUp, 2), act(op.Erase, 4))
		if retried := act(op.Retry, 2); !errors.Is(retried, operator.ErrInWork) {
			t.Errorf("Retry beside the attempt returned %v", retried)
		}
		close(release)
		harness.Must(t, err)
		effects.Wait(t, 3)
		testwait.Eventually(t, "the retry is accepted", func() bool {
			givenUp := operator.Filter{Box: operator.Received, MessageID: rows[2].MessageID}
			res, err := op.RetryMatching(t.Context(), givenUp, operator.Bulk{ConfirmOvertaken: true})
			return err == nil && res.Done == 1
		})
		effects.Wait(t, 4)
		harness.WaitStoreIdle(t, store)
		if got := effects.Entries(); !slices.Equal(got, []string{"alone", "kept", "last", "given up"}) {
			t.Errorf("the effects are %q", got)
		}
		return true
	}
	for _, kind := range []string{"postgres", "mariadb", harness.MongoDB} { // on SQLite, the operator waits for the handler's transaction
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			// A transaction commits early when the database is slow, and the scenario then begins again.
			testwait.Eventually(t, "the messages share a transaction", func() bool { return test(t, kind) })
		})
	}
}

func TestJoinedOrderFindsItsHeldKeyInALargeInbox(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	store, queue := harness.NewStore(t, "sqlite"), memqueue.New(memqueue.Config{})
	harness.Must(t, store.Migrate(t.Context()))
	harness.Must(t, store.DB().Exec(`WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < 410000)
		INSERT INTO cap_received (id, version, group_name, subscriber, name, message_id, status, added_at, updated_at, expires_at, headers, body)
		SELECT CAST(printf('%016d', i) AS BLOB), 'v1', 'g', 's', 'done', printf('%06d', i), 2, 0, 0, 1 << 60, x'', x'' FROM n`).Error)
	var handled harness.Journal
	start := func(order subscribe.Option) *cap.Bus {
		return harness.StartBus(t, store, queue, harness.WithSubscriptions(harness.Subscribe("a", func(ctx context.Context, s string) error {
			if s == "bad" {
				return subscribe.Reject(errors.New("bad"))
			}
			return handled.Handle(ctx, s)
		}, order, subscribe.HoldOnFailure())))
	}
	old := start(subscribe.Ordered())
	op, err := old.Operator()
	harness.Must(t, err)
	publishWithKey(t, old, "bad")
	waitReceived(t, op, 1, operator.Failed)
	harness.Stop(t, old)

	bus := start(subscribe.OrderedWith("new"))
	publishWithKey(t, bus, "behind")
	harness.Must(t, bus.Publish(t.Context(), cap.NoTx, "a", "other key", cap.WithKey("l")))
	handled.Wait(t, 1)
	if m := waitReceived(t, op, 1, operator.Failed)[0]; m.Subscriber != "new" || !m.Held || handled.Count("behind") > 0 {
		t.Errorf("the held message is %+v, and %q were handled", m, handled.Entries())
	}
}

func TestEraseNeedsTheMetadataTable(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	dsn, role := harness.NewDSN(t, "postgres"), "eraser_"+cap.NewID()[24:]
	store := harness.OpenAnyStore(t, "postgres", dsn, 4)
	bus := harness.StartBus(t, store, memqueue.New(memqueue.Config{}), harness.WithSubscriptions(
		harness.Subscribe("a", func(context.Context, string) error { return subscribe.Reject(errors.New("secret")) })))
	harness.ExecPostgres(t, dsn, "CREATE ROLE "+role+" LOGIN PASSWORD 'pw'; GRANT SELECT, UPDATE ON cap_received, cap_instances TO "+role)
	t.Cleanup(func() { harness.ExecPostgres(t, dsn, "DROP OWNED BY "+role+"; DROP ROLE "+role) })
	address, err := url.Parse(dsn)
	harness.Must(t, err)
	address.User = url.UserPassword(role, "pw")
	op, err := operator.New(harness.OpenAnyStore(t, "postgres", address.String(), 2), operator.Config{})
	harness.Must(t, err)
	publishWithKey(t, bus, "1")
	id := waitReceived(t, op, 1, operator.Failed)[0].ID
	if res, err := op.Erase(t.Context(), operator.Received, id); res.Done != 0 || !errors.Is(err, fs.ErrPermission) {
		t.Errorf("without access, Erase returned %+v, %v", res, err)
	}
}

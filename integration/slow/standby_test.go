package slow

import (
	"context"
	"errors"
	"sync"
	"testing"

	"gorm.io/gorm"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/capshard"
	"github.com/capbus/gocap/idempotency/gormtracker"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/saga"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/storage/memstore"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/memqueue"
	"github.com/capbus/gocap/transport/sqlqueue"
	"github.com/capbus/gocap/transport/sqlqueue/pgqueue"
)

// In each test here, replication stalls, a commit loses its connection while it waits for the standby and so
// becomes visible, the bus reacts, and the standby is promoted without that commit.

// Patterns for the statements that wait for the standby.
const (
	inboxInsert = "%INSERT INTO%cap_received%"
	barrier     = "%FOR KEY SHARE%"
	commit      = "commit"
)

// site is a service on a primary with a synchronous standby.
type site struct {
	*harness.Replicated

	store  *gormstore.Store
	db     *gorm.DB // follows the context
	broker *memqueue.Queue

	stallOnce func() // for a handler, which runs again after the failover
}

func newSite(t *testing.T, open opener) *site {
	t.Helper()
	testenv.Full(t)
	s := &site{Replicated: harness.StartReplicated(t), broker: memqueue.New(memqueue.Config{})}
	s.stallOnce = sync.OnceFunc(s.Stall)
	s.store = open(t, s.DSN)
	s.db = s.store.ContextDB()
	harness.Must(t, s.db.Exec("CREATE TABLE effects (id text)").Error)
	return s
}

// withoutHeartbeats keeps the lease valid during the stall, as it is for the first seconds of a real one.
func withoutHeartbeats(o *cap.Options) { o.FallbackWindow = harness.Never }

func (s *site) start(t *testing.T, subs ...subscribe.Subscription) *cap.Bus {
	t.Helper()
	return harness.StartBus(t, s.store, s.broker, harness.WithSubscriptions(subs...), withoutHeartbeats)
}

// partner starts a service with another database.
func (s *site) partner(t *testing.T, subs ...subscribe.Subscription) *cap.Bus {
	t.Helper()
	return harness.Start(t, harness.MemoryBus(t, s.broker, subs...))
}

func (s *site) addEffect(ctx context.Context, id string) error {
	return s.db.WithContext(ctx).Exec("INSERT INTO effects VALUES (?)", id).Error
}

func (s *site) wantEffects(t *testing.T, want ...string) {
	t.Helper()
	testwait.Eventually(t, "the effects exist", func() bool { return count(s.db, "SELECT count(*) FROM effects") >= len(want) })
	harness.WaitIdle(t, s.store.DB())
	harness.SameElements(t, harness.Strings(t, s.db, "SELECT id FROM effects"), want)
}

// cut ends the next statement that matches the pattern and waits for the standby.
func (s *site) cut(t *testing.T, pattern string) {
	t.Helper()
	var waiting []string
	testwait.Eventually(t, "a commit waits for the standby", func() bool {
		waiting = s.Waiting(t, pattern)
		return len(waiting) > 0
	})
	s.Cut(t, waiting[0])
}

// failOverAfter promotes the standby once a statement waits for it, or else once the bus has acted without waiting.
func (s *site) failOverAfter(t *testing.T, pattern string, acted func() bool) {
	t.Helper()
	testwait.Eventually(t, "the bus waits for the standby", func() bool { return acted() || len(s.Waiting(t, pattern)) > 0 })
	if acted() {
		t.Fatal("the bus has acted on a commit that the standby lacks")
	}
	s.FailOver(t)
	testwait.Eventually(t, "the standby answers", func() bool { return count(s.db, "SELECT 1") == 1 })
}

// inBackground returns a channel with the result of f.
func inBackground(f func() error) chan error {
	result := make(chan error, 1)
	go func() { result <- f() }()
	return result
}

func hasResult(result chan error) func() bool { return func() bool { return len(result) > 0 } }

func wantFailure(t *testing.T, result chan error) {
	t.Helper()
	if err := testwait.Receive(t, "the call returns", result); err == nil || errors.Is(err, cap.ErrDuplicate) {
		t.Fatalf("got %v, want an error of the connection", err)
	}
}

// acknowledged reports whether the broker has confirmed all messages of a sender.
func acknowledged(t *testing.T, sender *cap.Bus) func() bool {
	t.Helper()
	flushed := inBackground(func() error { return sender.Flush(t.Context()) })
	return hasResult(flushed)
}

func TestDuplicateIsAcknowledgedOnlyIfTheStandbyHasIt(t *testing.T) {
	t.Parallel()
	eachStore(t, func(t *testing.T, open opener) {
		t.Helper()
		s := newSite(t, open)
		s.start(t, harness.Subscribe("order", s.addEffect))
		sender := s.partner(t)
		s.Stall()
		harness.Must(t, sender.Publish(t.Context(), cap.NoTx, "order", "1"))
		s.cut(t, inboxInsert)
		s.failOverAfter(t, inboxInsert, acknowledged(t, sender))
		s.wantEffects(t, "1")
	})
}

func TestMessageIsSentOnlyIfTheStandbyHasIt(t *testing.T) {
	t.Parallel()
	for name, opts := range map[string][]cap.PublishOption{"plain": nil, "key": {cap.WithKey("k")}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			eachStore(t, func(t *testing.T, open opener) {
				t.Helper()
				s := newSite(t, open)
				bus := s.start(t)
				_, seen := harness.Listen(t, s.broker, "order")
				place := func(ctx context.Context, id string) error {
					return bus.JoinTx(ctx, func(ctx context.Context, _ cap.Tx) error {
						return errors.Join(s.addEffect(ctx, id), bus.Publish(ctx, nil, "order", id, opts...))
					})
				}
				s.Stall()
				request, cancel := context.WithCancel(t.Context())
				defer cancel()
				placed := inBackground(func() error { return place(request, "lost") })
				testwait.Eventually(t, "the commit waits for the standby", func() bool { return len(s.Waiting(t, commit)) > 0 })
				cancel() // the driver then cancels the wait
				wantFailure(t, placed)
				s.failOverAfter(t, barrier, func() bool { return seen.Len() > 0 })

				testwait.Eventually(t, "an order is placed", func() bool { return place(t.Context(), "kept") == nil })
				s.wantEffects(t, "kept")
				seen.WaitExactly(t, s.store.DB(), []string{"kept"})
			})
		})
	}
}

func TestHandlersMessageIsSentOnceAfterAFailover(t *testing.T) {
	t.Parallel()
	eachStore(t, func(t *testing.T, open opener) {
		t.Helper()
		s := newSite(t, open)
		s.start(t, harness.Subscribe("order", func(ctx context.Context, id string) error {
			s.stallOnce()
			return errors.Join(s.addEffect(ctx, id), cap.Publish(ctx, nil, "billed", id))
		}))
		var billed harness.Journal
		sender := s.partner(t, subscribe.To("billed", billed.Handle, subscribe.Group("books")))
		harness.Must(t, sender.Publish(t.Context(), cap.NoTx, "order", "1"))
		s.cut(t, commit)
		s.failOverAfter(t, barrier, func() bool { return billed.Len() > 0 })
		s.wantEffects(t, "1")
		billed.WaitExactly(t, s.store.DB(), []string{"1"})
	})
}

func TestErrDuplicateMeansARowThatSurvives(t *testing.T) {
	t.Parallel()
	eachStore(t, func(t *testing.T, open opener) {
		t.Helper()
		s := newSite(t, open)
		bus := harness.NewBus(t, s.store, nil)
		harness.Must(t, bus.Migrate(t.Context()))
		id := cap.NewID()
		publish := func() error { return bus.Publish(t.Context(), cap.NoTx, "order", "1", cap.WithID(id)) }
		s.Stall()
		first := inBackground(publish)
		s.cut(t, commit)
		wantFailure(t, first)
		second := inBackground(publish)
		s.failOverAfter(t, commit, hasResult(second))
		wantFailure(t, second)

		testwait.Eventually(t, "the message is stored", func() bool { return publish() == nil })
		if err := publish(); !errors.Is(err, cap.ErrDuplicate) {
			t.Errorf("got %v, want ErrDuplicate", err)
		}
	})
}

func TestShardAcknowledgesOnlyWhatItsStandbyHas(t *testing.T) {
	t.Parallel()
	s := newSite(t, openPostgres)
	home := harness.NewStore(t, "sqlite")
	set, err := capshard.New(capshard.Config{
		Options: harness.Options(home, s.broker, harness.WithSubscriptions(harness.Subscribe("order", s.addEffect)), withoutHeartbeats),
		Shards:  map[string]storage.Storage{"europe": s.store},
		ShardOf: func(context.Context, *cap.Message) (string, error) { return "europe", nil },
	})
	harness.Must(t, err)
	harness.Must(t, set.Start(t.Context()))
	defer func() { harness.Stopped(t, set.Stop(t.Context())) }()
	s.Stall()
	harness.Must(t, s.partner(t).Publish(t.Context(), cap.NoTx, "order", "1"))
	s.cut(t, inboxInsert)
	// The home bus takes the message, and forwards it to the shard, where it is a duplicate.
	s.failOverAfter(t, inboxInsert, func() bool {
		return count(home.DB(), "SELECT count(*) FROM cap_received WHERE expires_at IS NOT NULL") > 0
	})
	s.wantEffects(t, "1")
}

func TestBroadcastAndReplySurviveAFailover(t *testing.T) {
	t.Parallel()
	s := newSite(t, openPostgres)
	var changed harness.Journal
	bus := s.start(t, subscribe.Replies("quoted"),
		harness.Subscribe("changed", changed.Handle, subscribe.Broadcast(func(context.Context) { changed.Add("price") })))
	sender, request := s.partner(t), cap.NewID()
	s.Stall()
	harness.Must(t, sender.Publish(t.Context(), cap.NoTx, "changed", "price"))
	s.cut(t, inboxInsert)
	testwait.Eventually(t, "the repeat waits for the standby", func() bool { return len(s.Waiting(t, inboxInsert)) > 0 })
	reply := harness.Message("quoted", "12")
	reply.Headers[transport.HeaderCorrelationID] = request
	sent := inBackground(func() error {
		for t.Context().Err() == nil && s.broker.Send(t.Context(), []*transport.Message{reply})[0] != nil {
			continue // as a relay does
		}
		return nil
	})
	testwait.Eventually(t, "both inserts wait for the standby", func() bool { return len(s.Waiting(t, inboxInsert)) == 2 })
	for _, pid := range s.Waiting(t, inboxInsert) {
		s.Cut(t, pid)
	}
	s.failOverAfter(t, inboxInsert, hasResult(sent))

	changed.WaitFor(t, []string{"price"})
	if price, err := cap.WaitReply[string](t.Context(), bus, "quoted", request); err != nil || price != "12" {
		t.Errorf("got the reply %q, %v", price, err)
	}
}

func checkout() saga.Definition[string] {
	return saga.Definition[string]{Name: "checkout", Steps: []saga.Step[string]{
		{Name: "payment", Action: saga.Send("charge", func(id string) string { return id })},
	}}
}

func TestSagaExistsOnlyIfTheStandbyHasIt(t *testing.T) {
	t.Parallel()
	s := newSite(t, openPostgres)
	bus := harness.NewBus(t, s.store, nil)
	harness.Must(t, errors.Join(bus.Migrate(t.Context()), s.store.MigrateSagas(t.Context())))
	start := func() error {
		_, err := checkout().Start(t.Context(), bus, cap.NoTx, "1", "1")
		return err
	}
	s.Stall()
	first := inBackground(start)
	s.cut(t, commit)
	wantFailure(t, first)
	second := inBackground(start)
	s.failOverAfter(t, commit, hasResult(second))
	wantFailure(t, second)
}

func TestWaitReportsOnlyAnEndThatTheStandbyHas(t *testing.T) {
	t.Parallel()
	s := newSite(t, openPostgres)
	bus := harness.StartBus(t, s.store, s.broker, withoutHeartbeats, func(o *cap.Options) {
		o.Subscriptions = []subscribe.Subscription{checkout().Coordinator(subscribe.Group("sagas"), subscribe.With(s.stallBeforeReply))}
	})
	s.partner(t, saga.Participant("charge", func(context.Context, string) error { return nil }, subscribe.Group("bank")))
	_, err := checkout().Start(t.Context(), bus, cap.NoTx, "1", "1")
	harness.Must(t, err)
	s.cut(t, commit)
	if state, err := checkout().Get(t.Context(), bus, "1"); err != nil || !state.Status.Finished() {
		t.Fatalf("the primary has %+v, %v; want a finished saga", state, err)
	}
	wait := func() error {
		_, err := checkout().Wait(t.Context(), bus, "1")
		return err
	}
	waited := inBackground(wait)
	s.failOverAfter(t, commit, hasResult(waited))
	wantFailure(t, waited)
	testwait.Eventually(t, "the saga finishes again", func() bool { return wait() == nil })
}

// stallBeforeReply is middleware for a coordinator.
func (s *site) stallBeforeReply(next subscribe.Handler) subscribe.Handler {
	return subscribe.HandlerFunc(func(ctx context.Context, m *transport.Message) error {
		if m.Headers[transport.HeaderCorrelationID] != "" {
			s.stallOnce()
		}
		return next.Handle(ctx, m)
	})
}

func TestTrackerSkipsOnlyKeysThatTheStandbyHas(t *testing.T) {
	t.Parallel()
	s := newSite(t, openPostgres)
	tracker := gormtracker.New(s.store.DB(), gormtracker.Config{})
	harness.Must(t, errors.Join(s.store.Migrate(t.Context()), tracker.Migrate(t.Context())))
	once := func() error {
		return tracker.Once(t.Context(), "k", func(ctx context.Context) error {
			tx, _ := gormtracker.TxFromContext(ctx)
			return tx.Exec("INSERT INTO effects VALUES ('1')").Error
		})
	}
	s.Stall()
	first := inBackground(once)
	s.cut(t, commit)
	wantFailure(t, first)
	repeats := []chan error{
		inBackground(once),
		inBackground(func() error { return tracker.MarkAsProcessed(t.Context(), "k") }),
		inBackground(func() error {
			_, err := tracker.HasProcessed(t.Context(), "k")
			return err
		}),
	}
	acted := func() bool { return len(repeats[0])+len(repeats[1])+len(repeats[2]) > 0 }
	testwait.Eventually(t, "all calls wait for the standby", func() bool { return acted() || len(s.Waiting(t, commit)) == len(repeats) })
	s.failOverAfter(t, commit, acted)
	for _, result := range repeats {
		wantFailure(t, result)
	}
	testwait.Eventually(t, "Once succeeds", func() bool { return once() == nil })
	s.wantEffects(t, "1")
}

func TestSQLQueueDeliversOnlyWhatTheStandbyHas(t *testing.T) {
	t.Parallel()
	s := newSite(t, openPostgres)
	queue := sqlqueue.New(sqlqueue.Config{Driver: pgqueue.Driver(), DSN: s.DSN, Lease: harness.Never})
	t.Cleanup(func() { harness.Must(t, queue.Close()) })
	var seen harness.Journal
	receiver := harness.StartBus(t, memstore.New(memstore.Config{}), queue, harness.WithSubscriptions(harness.Subscribe("order", seen.Handle)))
	harness.Must(t, receiver.Publish(t.Context(), cap.NoTx, "order", "1"))
	seen.Wait(t, 1)
	s.Stall()
	harness.Must(t, receiver.Publish(t.Context(), cap.NoTx, "order", "2"))
	s.cut(t, "%INSERT INTO%deliveries%")
	s.failOverAfter(t, commit, func() bool { return seen.Len() > 1 })
	seen.WaitFor(t, []string{"1", "2"})
	seen.Exactly(t, []string{"1", "2"})
}

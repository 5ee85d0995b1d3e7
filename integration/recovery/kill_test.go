package recovery

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"os"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"

	"gorm.io/gorm"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/storage/sqlite"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport/memqueue"
)

// TestUnconfirmedMessagesAreSentAfterAKill: a process is killed when it has committed
// messages that it could not send, or has sent messages whose confirms have not
// reached it. The next process sends them all, and the inbox drops what comes
// twice.
func TestUnconfirmedMessagesAreSentAfterAKill(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	for _, mode := range []string{"unavailable", "mute"} {
		for _, kind := range harness.Kinds() {
			t.Run(kind+" "+mode, func(t *testing.T) {
				t.Parallel()
				killUnsent(t, kind, harness.NewDSN(t, kind), mode)
			})
		}
	}
}

// Of unsentChild.
const (
	unsentTxs  = 20
	unsentEach = 10
	sentRows   = "SELECT count(*) FROM cap_published WHERE status = 2"
)

func killUnsent(t *testing.T, kind, dsn, mode string) {
	t.Helper()
	r := harness.NewRabbit(t)
	var j harness.Journal
	harness.StartBus(t, harness.OpenSQLite(t, harness.SQLitePath(t)), nil, r.Options, harness.WithSubscriptions(harness.Subscribe("t", j.Handle)))
	child := harness.StartChild(t, "unsent", "GOCAP_TEST_KIND="+kind, "GOCAP_TEST_DB="+dsn,
		"GOCAP_TEST_BROKER="+r.URL, "GOCAP_TEST_VERSION="+r.Version, "GOCAP_TEST_MODE="+mode)
	child.Expect("committed")
	var want []string
	if mode == "mute" {
		want = append(want, "first")
		j.Wait(t, 2) // some have been sent
	}
	child.Kill()
	store := harness.OpenStore(t, kind, dsn, 4)
	if n := harness.Int(t, store.DB(), sentRows); n != len(want) {
		t.Errorf("%d rows count as sent, want %d", n, len(want))
	}
	harness.StartBus(t, store, nil, r.Clone(t).Options, harness.WithSubscriptions(), harness.WithShortLease)
	since := time.Now()
	for i := range unsentTxs * unsentEach {
		want = append(want, fmt.Sprint(i))
	}
	j.WaitFor(t, want)
	harness.WaitIdle(t, store.DB())
	t.Logf("all were sent %s after the start", time.Since(since))
	j.Exactly(t, want)
}

// unsentChild commits messages while its broker is unavailable or mute, and stays.
func unsentChild() {
	ctx := context.Background()
	store, err := harness.Open(os.Getenv("GOCAP_TEST_KIND"), os.Getenv("GOCAP_TEST_DB"), 4)
	harness.Check(err)
	r := harness.OpenRabbit(os.Getenv("GOCAP_TEST_BROKER"), os.Getenv("GOCAP_TEST_VERSION"))
	bus, err := cap.New(harness.Options(store, nil, r.Options, harness.WithSubscriptions(), harness.WithShortLease))
	harness.Check(err)
	r.ResetNetwork(os.Getenv("GOCAP_TEST_MODE") != "unavailable")
	harness.Check(testenv.Started(ctx, bus))
	if os.Getenv("GOCAP_TEST_MODE") == "mute" {
		harness.Check(bus.Publish(ctx, cap.NoTx, "t", "first")) // opens the channel
		waitInChild("the first message is sent", func() bool { return countInChild(store, sentRows) > 0 })
		r.Mute()
	}
	for tx := range unsentTxs {
		harness.Check(bus.InTx(ctx, func(ctx context.Context, t cap.Tx) error {
			for i := range unsentEach {
				if err := bus.Publish(ctx, t, "t", fmt.Sprint(unsentEach*tx+i)); err != nil {
					return err
				}
			}
			return nil
		}))
	}
	harness.Println("committed")
	select {}
}

// TestMessageIsHandledAgainAfterAKill: a message whose handler was under way when its
// process was killed is handled again.
func TestMessageIsHandledAgainAfterAKill(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	harness.EachKind(t, func(t *testing.T, kind string) {
		t.Helper()
		killHalfway(t, kind)
	})
}

// killHalfway returns the time from the kill until the handler runs again.
func killHalfway(t *testing.T, kind string) (took time.Duration) {
	t.Helper()
	const id = "1"
	dsn := harness.NewDSN(t, kind)
	child := harness.StartChild(t, "halfway", "GOCAP_TEST_KIND="+kind, "GOCAP_TEST_DB="+dsn, "GOCAP_TEST_ROUND="+id)
	child.Expect("begin " + id)
	child.Kill()
	var again harness.Journal
	begun := time.Now()
	store, err := harness.Open(kind, dsn, 4)
	harness.Must(t, err)
	bus := harness.NewBus(t, store, memqueue.New(memqueue.Config{}), harness.WithSubscriptions(harness.Subscribe("t", again.Handle)), harness.WithShortLease)
	harness.Must(t, testenv.Started(t.Context(), bus))
	again.Wait(t, 1)
	took = time.Since(begun)
	harness.WaitIdle(t, store.DB())
	again.Exactly(t, []string{id})
	harness.Must(t, errors.Join(bus.Stop(t.Context()), store.Close()))
	return took
}

// halfwayChild begins to handle a message, and never ends.
func halfwayChild() {
	ctx := context.Background()
	store, err := harness.Open(os.Getenv("GOCAP_TEST_KIND"), os.Getenv("GOCAP_TEST_DB"), 4)
	harness.Check(err)
	bus, err := cap.New(harness.Options(store, memqueue.New(memqueue.Config{}), harness.WithSubscriptions(harness.Subscribe("t", func(_ context.Context, id string) error {
		harness.Println("begin", id)
		select {}
	})), harness.WithShortLease))
	harness.Check(err)
	harness.Check(testenv.Started(ctx, bus))
	harness.Check(bus.Publish(ctx, cap.NoTx, "t", os.Getenv("GOCAP_TEST_ROUND")))
	select {}
}

// rounds is how often the process is killed: in CI fewer times than in the full
// run (GOCAP_CRASH_ROUNDS=200).
const rounds = 15

// killed is a lease that runs out between the kills, though not in a moment.
func killed(o *cap.Options) { o.FallbackWindow = 2 * harness.ShortLease }

// TestKilledAtRandomMoments kills a service under load with SIGKILL, again and
// again, and then lets it finish its work: every committed order is handled, no
// other is, and what is done in the inbox transaction is done once.
func TestKilledAtRandomMoments(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	seed := harness.EnvInt(t, "GOCAP_CRASH_SEED", time.Now().UnixNano())
	n := int(harness.EnvInt(t, "GOCAP_CRASH_ROUNDS", rounds))
	t.Logf("GOCAP_CRASH_SEED=%d GOCAP_CRASH_ROUNDS=%d", seed, n)
	rng := rand.New(rand.NewPCG(uint64(seed), 1)) //nolint:gosec // repeatable on purpose
	path := harness.SQLitePath(t)
	for round := range n {
		after := time.Duration(rng.IntN(600)) * time.Millisecond
		runAndKill(t, path, round, after)
	}
	for round := n; orders(t, path) < n && round < 10*n; round++ { // on a slow machine a round may place none
		runAndKill(t, path, round, 600*time.Millisecond)
	}
	s := harness.StartShop(t, path, killed)
	placed := harness.Int(t, s.Store.DB(), "SELECT count(*) FROM orders")
	harness.WaitIdle(t, s.Store.DB())
	harness.VerifyShop(t, s.Store.DB())
	t.Logf("%d kills, %d orders, %d rows were taken over from killed processes at least once", n, placed,
		harness.Int(t, s.Store.DB(), "SELECT count(DISTINCT number) FROM cap_instances WHERE died = 1"))
	if placed < n {
		t.Errorf("only %d orders were placed in %d rounds: the load is too small to show anything", placed, n)
	}
}

// orders counts those of a service that does not run.
func orders(t *testing.T, path string) int {
	t.Helper()
	store, err := harness.Open("sqlite", path, 4)
	harness.Must(t, err)
	defer func() { harness.Must(t, store.Close()) }()
	return harness.Int(t, store.DB(), "SELECT count(*) FROM orders")
}

// runAndKill starts a child, and kills it when its load has run for a while.
func runAndKill(t *testing.T, path string, round int, after time.Duration) {
	t.Helper()
	child := harness.StartChild(t, "crash", "GOCAP_TEST_DB="+path, "GOCAP_TEST_ROUND="+strconv.Itoa(round))
	child.Expect("loaded")
	time.Sleep(after)
	child.Kill()
}

// crashChild runs the service under load until it is killed.
func crashChild() {
	ctx := context.Background()
	s, err := harness.NewShop(ctx, os.Getenv("GOCAP_TEST_DB"), killed)
	harness.Check(err)
	harness.Check(testenv.Started(ctx, s.Bus))
	harness.Println("loaded")
	for worker := range 4 {
		go crashLoad(ctx, s, fmt.Sprintf("%s-%d", os.Getenv("GOCAP_TEST_ROUND"), worker))
	}
	select {}
}

// crashLoad places orders; a third of them is rolled back, by an error, a panic or
// a context that ends.
func crashLoad(ctx context.Context, s *harness.Service, prefix string) {
	for n := 0; ctx.Err() == nil; n++ {
		placeOrNot(ctx, s, fmt.Sprintf("%s-%d", prefix, n), n%9)
		time.Sleep(time.Duration(rand.IntN(8)) * time.Millisecond) //nolint:gosec // load
	}
}

func placeOrNot(ctx context.Context, s *harness.Service, id string, how int) {
	defer func() { _ = recover() }()
	var err error
	switch how {
	case 2:
		err = s.Place(ctx, "rolled-back-"+id, harness.ErrRollback)
	case 5:
		cctx, cancel := context.WithCancel(ctx)
		err = placeThen(cctx, s, "cancelled-"+id, cancel)
	case 8:
		err = placeThen(ctx, s, "panicked-"+id, func() { panic("on purpose") })
	default:
		err = s.Place(ctx, id, nil)
	}
	if how%3 != 2 && err != nil {
		fmt.Fprintln(os.Stderr, "child: place:", err)
	}
}

// TestMessageThatKillsItsProcess: a poison message fails after five crashes, with its
// callback, and the other messages are handled.
func TestMessageThatKillsItsProcess(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	path := harness.SQLitePath(t)
	deaths, output := 0, ""
	for output != "done" {
		child := harness.StartChild(t, "poison", "GOCAP_TEST_DB="+path)
		for line := child.Line(); line != ""; line = child.Line() {
			output = line
			t.Log(output)
		}
		if err := child.Wait(); err == nil {
			break
		}
		if deaths++; deaths > 6 {
			t.Fatal("the message goes on killing")
		}
	}
	// A stall longer than the lease counts as a crash too.
	if output != "done" || deaths < 4 || deaths > 5 {
		t.Errorf("the last child said %q; %d deaths, want 5", output, deaths)
	}
	store := harness.OpenSQLite(t, path)
	if got := harness.Strings(t, store.DB(), "SELECT DISTINCT id FROM handled ORDER BY id"); strings.Join(got, " ") != "n0 n1 n2 n3 n4" {
		t.Errorf("neighbours handled: %q", got)
	}
	if got := harness.Strings(t, store.DB(), "SELECT status||' '||last_error FROM cap_received WHERE name = 'poison'"); len(got) != 1 || !strings.HasPrefix(got[0], "3 suspected poison") {
		t.Errorf("the message ended %q", got)
	}
}

// poisonChild handles neighbours and a message that kills it, and says "done"
// when nothing is left.
func poisonChild() {
	ctx := context.Background()
	store, err := sqlite.Open(os.Getenv("GOCAP_TEST_DB"), sqlite.Config{BusyTimeout: harness.BusyTimeout})
	harness.Check(err)
	harness.Check(store.Migrate(ctx))
	harness.Check(store.DB().Exec("CREATE TABLE IF NOT EXISTS handled (id TEXT)").Error)
	failed := make(chan cap.FailedInfo, 10)
	bus, err := cap.New(cap.Options{
		Storage: store, Transport: memqueue.New(memqueue.Config{}), Registry: &subscribe.Registry{},
		Subscriptions: []subscribe.Subscription{
			subscribe.To("poison", func(context.Context, string) error {
				harness.Println("killed")
				return syscall.Kill(os.Getpid(), syscall.SIGKILL)
			}, subscribe.Group("g")),
			subscribe.To("neighbour", func(ctx context.Context, id string) error {
				time.Sleep(20 * time.Millisecond)
				return store.DB().WithContext(ctx).Exec("INSERT INTO handled VALUES (?)", id).Error
			}, subscribe.Group("g")),
		},
		FailedThresholdCallback: func(_ context.Context, info cap.FailedInfo) { failed <- info },
		FallbackWindow:          2 * time.Second, PollInterval: 50 * time.Millisecond, Concurrency: 2,
	})
	harness.Check(err)
	var published int64
	harness.Check(store.DB().Raw("SELECT count(*) FROM cap_published").Scan(&published).Error)
	if published == 0 {
		harness.Check(bus.Publish(ctx, cap.NoTx, "poison", "p"))
		for i := range 5 {
			harness.Check(bus.Publish(ctx, cap.NoTx, "neighbour", fmt.Sprintf("n%d", i)))
		}
	}
	harness.Check(testenv.Started(ctx, bus))
	select {
	case info := <-failed:
		if info.Message.Topic != "poison" || info.Attempts != 0 {
			harness.Println("wrong callback:", info)
		}
	case <-time.After(2 * testwait.Timeout): // this end would count as a death
		harness.Check(fmt.Errorf("neither killed nor done"))
	}
	waitInChild("no row is pending", func() bool { return countInChild(store, harness.PendingRowsSQL) == 0 })
	harness.Check(bus.Stop(ctx))
	harness.Check(store.Close())
	harness.Println("done")
}

// placeThen places an order, and calls then before the commit.
func placeThen(ctx context.Context, s *harness.Service, id string, then func()) error {
	return s.Store.DB().WithContext(ctx).Transaction(func(tx *gorm.DB) error {
		defer then()
		return s.Write(ctx, tx, id)
	})
}

package delivery

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"sync"
	"testing"
	"time"
	_ "time/tzdata"

	"gorm.io/gorm"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/storage/postgres"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/memqueue"
)

// TestOnlyTheDatabasesClockDecides: the clock of the database is an hour before or behind that
// of the processes. Delays, waits for a retry, leases and expiries last as long
// as they should: the database's clock alone decides.
func TestOnlyTheDatabasesClockDecides(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	for _, skew := range []string{"1 hour", "-1 hour"} {
		t.Run(skew, func(t *testing.T) {
			t.Parallel()
			dsn := harness.NewPostgres(t)
			harness.ExecPostgres(t, dsn, "CREATE SCHEMA skew")
			for _, clock := range []string{"clock_timestamp", "statement_timestamp", "now"} {
				harness.ExecPostgres(t, dsn, fmt.Sprintf(`CREATE FUNCTION skew.%s() RETURNS timestamptz LANGUAGE sql AS
					$$ SELECT pg_catalog.%[1]s() + interval '%s' $$`, clock, skew))
			}
			open := func() *gormstore.Store {
				store, err := postgres.Open(harness.WithSetting(t, dsn, "search_path", "skew, public, pg_catalog"),
					postgres.Config{MaxConns: 6, Schema: "public", GORM: harness.QuietGORM()})
				harness.Must(t, err)
				t.Cleanup(func() { harness.Must(t, store.Close()) })
				return store
			}
			skewed(t, open(), open(), skew)
		})
	}
}

func skewed(t *testing.T, one, two *gormstore.Store, skew string) {
	t.Helper()
	var off float64
	harness.Must(t, one.DB().Raw("SELECT extract(epoch FROM clock_timestamp() - pg_catalog.clock_timestamp())").Scan(&off).Error)
	if off > -3000 && off < 3000 {
		t.Fatalf("the clock is off by %.0f s, not by %s", off, skew)
	}
	q := memqueue.New(memqueue.Config{})
	var j harness.Journal
	at := make(chan time.Time, 10)
	arrives := harness.Subscribe("t", func(ctx context.Context, what string) error {
		info, _ := cap.InfoFromContext(ctx)
		if what == "fails" && info.Attempt == 1 {
			return harness.ErrRollback
		}
		defer func(now time.Time) { at <- now }(time.Now()) // once it is in the journal
		return j.Handle(ctx, what)
	})
	settings := func(o *cap.Options) {
		o.ImmediateRetries, o.FailedRetryInterval = -1, 2*time.Second
		o.SucceedMessageExpiredAfter, o.CollectorCleaningInterval = 4*time.Second, 20*time.Millisecond
	}
	bus := harness.NewBus(t, one, q, harness.WithSubscriptions(arrives), settings)
	harness.Must(t, testenv.Started(t.Context(), bus))
	harness.StartBus(t, two, q, harness.WithSubscriptions(arrives), settings)
	handled := func(what string, since time.Time) time.Time { // by a wrong clock, at once or in an hour
		t.Helper()
		now := testwait.Receive(t, what, at)
		if took := now.Sub(since); took < 1900*time.Millisecond {
			t.Errorf("%s took %s, want 2 s", what, took)
		}
		return now
	}
	since := time.Now()
	harness.Must(t, bus.Publish(t.Context(), cap.NoTx, "t", "delayed", cap.WithDelay(2*time.Second)))
	handled("a delay", since)
	since = time.Now()
	harness.Must(t, bus.Publish(t.Context(), cap.NoTx, "t", "fails"))
	last := handled("a wait for the retry", since)
	left := "SELECT (SELECT count(*) FROM cap_published) + (SELECT count(*) FROM cap_received)"
	if n := harness.Int(t, one.DB(), left); n == 0 && time.Since(last) < 4*time.Second {
		t.Error("rows expired at once")
	}
	testwait.Eventually(t, "rows expire", func() bool { return harness.Int(t, one.DB(), left) == 0 })
	if n := harness.Int(t, one.DB(), "SELECT count(*) FROM cap_instances WHERE died"); n > 0 {
		t.Errorf("%d live instances were taken for dead", n)
	}
	harness.Must(t, bus.Publish(t.Context(), cap.NoTx, "t", "left", cap.WithDelay(2*time.Second)))
	harness.Must(t, bus.Stop(t.Context()))
	testwait.Receive(t, "the message that a stopped instance has left", at)
	j.Exactly(t, []string{"delayed", "fails", "left"})
}

// TestDelayedMessagesSurviveDatabaseErrors: errors of the database, of every statement and of
// the write before a delayed row is tried alone, do not end the delayed loop.
func TestDelayedMessagesSurviveDatabaseErrors(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	harness.EachStore(t, func(t *testing.T, store *gormstore.Store) {
		t.Helper()
		var j harness.Journal
		bus := harness.StartBus(t, store, memqueue.New(memqueue.Config{}), harness.WithSubscriptions(harness.Subscribe("t", j.Handle)))
		db := store.DB()
		var want []string
		for round := range 2 {
			down, back := "ALTER TABLE cap_published RENAME TO away", "ALTER TABLE away RENAME TO cap_published"
			if round == 1 {
				down, back = broken(db)
			}
			delay := 500 * time.Millisecond
			for ; ; delay *= 2 {
				since := time.Now()
				for i := range 20 {
					id := fmt.Sprint(round, "-", delay, "-", i)
					want = append(want, id)
					harness.Must(t, bus.Publish(t.Context(), cap.NoTx, "t", id, cap.WithDelay(delay+time.Duration(20*i)*time.Millisecond)))
				}
				harness.Must(t, db.Exec(down).Error)
				if time.Since(since) < delay {
					break // it was broken before the first was due
				}
				harness.Must(t, db.Exec(back).Error)
				j.Wait(t, len(want))
			}
			time.Sleep(delay + 700*time.Millisecond) // all of them become due meanwhile
			if n := j.Len(); n != len(want)-20 {
				t.Errorf("%d handled while the database is broken, want %d", n, len(want)-20)
			}
			harness.Must(t, db.Exec(back).Error)
			j.Wait(t, len(want))
		}
		harness.WaitIdle(t, db)
		j.Exactly(t, want)
	})
}

// broken are, of each dialect, what makes every UPDATE of the outbox fail, and
// what puts it right.
func broken(db *gorm.DB) (down, back string) {
	switch db.Name() {
	case "postgres":
		return "CREATE FUNCTION broken() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE 'broken'; END $$; " +
			"CREATE TRIGGER broken BEFORE UPDATE ON cap_published FOR EACH ROW EXECUTE FUNCTION broken()", "DROP FUNCTION broken CASCADE"
	case "mysql":
		return "CREATE TRIGGER broken BEFORE UPDATE ON cap_published FOR EACH ROW SIGNAL SQLSTATE '45000' SET MESSAGE_TEXT = 'broken'", "DROP TRIGGER broken"
	}
	return "CREATE TRIGGER broken BEFORE UPDATE ON cap_published BEGIN SELECT RAISE(ABORT, 'broken'); END", "DROP TRIGGER broken"
}

// TestManyDueAtOnceAreEachSentOnce: a backlog that is due at the same moment, and takes
// longer than the window to be sent, is sent once each.
func TestManyDueAtOnceAreEachSentOnce(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	for _, instances := range []int{1, 3} {
		t.Run(fmt.Sprint(instances), func(t *testing.T) {
			t.Parallel()
			harness.EachDeployment(t, func(t *testing.T, open harness.StartInstance) {
				t.Helper()
				sendAllAtOnce(t, instances, open)
			})
		})
	}
}

func sendAllAtOnce(t *testing.T, instances int, open harness.StartInstance) {
	t.Helper()
	var j harness.Journal
	var services []*harness.Service
	for range instances {
		services = append(services, open(harness.WithSubscriptions(harness.Subscribe("t", j.Handle)), func(o *cap.Options) {
			o.SendWindow, o.BatchSize, o.PollInterval = 10, 10, 20*time.Millisecond // small batches, many polls
		}))
	}
	const all = 400
	q := services[0].Queue
	q.Record(10 * all)
	q.SetFaults(memqueue.Faults{SendDelay: 20 * time.Millisecond})
	at := time.Now().Add(500 * time.Millisecond)
	var want []string
	for i := range instances {
		harness.Must(t, services[i].Bus.InTx(t.Context(), func(ctx context.Context, tx cap.Tx) error {
			for n := i; n < all; n += instances {
				want = append(want, fmt.Sprint(n))
				if err := services[i].Bus.Publish(ctx, tx, "t", fmt.Sprint(n), cap.WithDueAt(at)); err != nil {
					return err
				}
			}
			return nil
		}))
	}
	harness.WaitIdle(t, services[0].Store.DB())
	j.Exactly(t, want)
	if n := len(q.Sent()); n != all {
		t.Errorf("%d messages were sent, want %d", n, all)
	}
}

// TestDelayedMessageDoesNotExpireBeforeItIsDue: a delayed message does not expire before it is
// due; it is delivered once, and removed afterwards.
func TestDelayedMessageDoesNotExpireBeforeItIsDue(t *testing.T) {
	t.Parallel()
	testenv.Slow(t)
	harness.EachDeployment(t, func(t *testing.T, open harness.StartInstance) {
		t.Helper()
		var j harness.Journal
		expire := func(o *cap.Options) {
			o.SucceedMessageExpiredAfter, o.FailedMessageExpiredAfter = 200*time.Millisecond, 200*time.Millisecond
			o.CollectorCleaningInterval = 20 * time.Millisecond
		}
		one := open(harness.WithSubscriptions(harness.Subscribe("t", j.Handle)), expire)
		open(harness.WithSubscriptions(harness.Subscribe("t", j.Handle)), expire)
		var want []string
		published := time.Now()
		for i := range 50 {
			want = append(want, fmt.Sprint(i))
			harness.Must(t, one.Bus.Publish(t.Context(), cap.NoTx, "t", fmt.Sprint(i), cap.WithDelay(time.Second)))
		}
		j.Wait(t, 1)
		if d := time.Since(published); d < 900*time.Millisecond { // by another clock
			t.Errorf("handled after %s", d)
		}
		j.Wait(t, len(want))
		left := "SELECT (SELECT count(*) FROM cap_published) + (SELECT count(*) FROM cap_received)"
		testwait.Eventually(t, "all rows are removed", func() bool { return harness.Int(t, one.Store.DB(), left) == 0 })
		j.Exactly(t, want)
	})
}

// TestTimeZonesChangeNoDelay: publishers in other time zones than the
// service on the same file. Delays, waits for a retry and expiries take as long,
// and the time that a message was sent is the same instant.
func TestTimeZonesChangeNoDelay(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	for _, zone := range []string{"Asia/Kolkata", "America/St_Johns", "Pacific/Kiritimati"} {
		t.Run(zone, func(t *testing.T) {
			t.Parallel()
			publishFromZone(t, zone)
		})
	}
}

func publishFromZone(t *testing.T, zone string) {
	t.Helper()
	path := harness.SQLitePath(t)
	type arrival struct {
		topic     string
		at, begun time.Time // begun: the publisher's clock
		sent      string
	}
	var mu sync.Mutex
	var arrivals []arrival
	s := harness.StartShop(t, path, harness.WithSubscriptions(harness.Subscribe("#", func(ctx context.Context, begun time.Time) error {
		info, _ := cap.InfoFromContext(ctx)
		if info.Attempt < 2 {
			return harness.ErrRollback
		}
		mu.Lock()
		defer mu.Unlock()
		arrivals = append(arrivals, arrival{info.Message.Topic, time.Now(), begun, info.Message.Headers[transport.HeaderSentTime]})
		return nil
	})), func(o *cap.Options) { o.ImmediateRetries, o.FailedRetryInterval = -1, time.Second })
	harness.RunChildren(t, 1, "zone", "GOCAP_TEST_DB="+path, "TZ="+zone)
	testwait.Eventually(t, "all have arrived", func() bool { mu.Lock(); defer mu.Unlock(); return len(arrivals) == 3 })
	harness.WaitIdle(t, s.Store.DB())
	for _, a := range arrivals {
		want := map[string]time.Duration{"now": time.Second, "delayed": 3 * time.Second, "due": 3 * time.Second}[a.topic]
		if d := a.at.Sub(a.begun); d < want-10*time.Millisecond {
			t.Errorf("%s: handled after %s, want %s", a.topic, d, want)
		}
		sent, err := time.Parse(time.RFC3339Nano, a.sent)
		if d := sent.Sub(a.begun).Abs(); err != nil || d > time.Hour { // less than the offset of any of the zones
			t.Errorf("%s: sent at %q, %s from when it was published (%v)", a.topic, a.sent, d, err)
		}
	}
	for _, table := range []string{"cap_published", "cap_received"} {
		const hours = " abs(strftime('%s', 'now') - added_at / 1000000) < 600 AND abs(expires_at - updated_at - 86400000000) < 60000000"
		if n := harness.Int(t, s.Store.DB(), "SELECT count(*) FROM "+table+" WHERE"+hours); n != 3 {
			t.Errorf("%s: the moments of %d rows are right, want 3", table, n)
		}
	}
}

// zoneChild publishes without a running bus.
func zoneChild() {
	if _, offset := time.Now().Zone(); offset == 0 {
		harness.Check(fmt.Errorf("the zone %s is not in effect", os.Getenv("TZ")))
	}
	ctx := context.Background()
	s, err := harness.NewShop(ctx, os.Getenv("GOCAP_TEST_DB"))
	harness.Check(err)
	now := time.Now()
	harness.Check(s.Bus.Publish(ctx, cap.NoTx, "now", now))
	harness.Check(s.Bus.Publish(ctx, cap.NoTx, "delayed", now, cap.WithDelay(2*time.Second)))
	harness.Check(s.Bus.Publish(ctx, cap.NoTx, "due", now, cap.WithDueAt(now.Add(2*time.Second))))
	harness.Check(s.Store.Close())
}

// timingTransport is a transport that takes every message, and notes when.
type timingTransport struct {
	mu    sync.Mutex
	times map[string]int // that each id was sent
	early int            // before at
	at    time.Time
}

func (c *timingTransport) Send(_ context.Context, msgs []*transport.Message) []error {
	c.mu.Lock()
	defer c.mu.Unlock()
	for _, m := range msgs {
		c.times[m.ID]++
		if time.Now().Before(c.at) {
			c.early++
		}
	}
	return make([]error, len(msgs))
}

func (*timingTransport) Receive(ctx context.Context, _ transport.Source, _ func(context.Context, []transport.Delivery)) error {
	<-ctx.Done()
	return nil
}

func (*timingTransport) Check(context.Context) error { return nil }

func (*timingTransport) Traits() transport.Traits { return transport.Traits{Name: "clocked"} }

func (c *timingTransport) sent() int {
	c.mu.Lock()
	defer c.mu.Unlock()
	return len(c.times)
}

// burst is how many messages are due at once on SQLite, which the race detector
// makes 20 times as slow; a full run sets GOCAP_BURST=10000.
const burst = 2000

// A burst of delayed messages that are due in the same second is sent once each
// and none early, though the bus is stopped and started before, and amidst.
func TestDelayedBurstIsSentOnceAndNeverEarly(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	t.Run("postgres", func(t *testing.T) {
		t.Parallel()
		ahead := 8 * time.Second
		for !sendBurst(t, harness.NewStore(t, "postgres"), 10_000, ahead) {
			ahead *= 2
		}
	})
	t.Run("sqlite", func(t *testing.T) {
		t.Parallel()
		ahead := 8 * time.Second
		for !sendBurst(t, harness.OpenSQLite(t, harness.SQLitePath(t)), int(harness.EnvInt(t, "GOCAP_BURST", burst)), ahead) {
			ahead *= 2
		}
	})
}

// sendBurst reports false when publishing took so long that some were due before.
func sendBurst(t *testing.T, store *gormstore.Store, n int, ahead time.Duration) bool {
	t.Helper()
	c := &timingTransport{times: map[string]int{}}
	bus := harness.NewBus(t, store, c, func(o *cap.Options) { o.FallbackWindow = 20 * time.Second })
	harness.Must(t, testenv.Started(t.Context(), bus))
	c.at = time.Now().Add(ahead).Round(0) // by the clock that the database has, too, which may be set
	for from := 0; from < n; from += 500 {
		harness.Must(t, bus.InTx(t.Context(), func(ctx context.Context, tx cap.Tx) error {
			var out []cap.Outgoing
			for i := from; i < min(n, from+500); i++ {
				due := c.at.Add(time.Duration(i) * time.Second / time.Duration(n))
				out = append(out, cap.Outgoing{Topic: "t", Msg: i, Opts: []cap.PublishOption{cap.WithDueAt(due)}})
			}
			return bus.PublishMany(ctx, tx, out...)
		}))
	}
	harness.Must(t, bus.Stop(t.Context()))
	if !time.Now().Before(c.at) {
		t.Logf("publishing took more than %s", ahead)
		return false
	}
	amidst := harness.StartBus(t, store, c, func(o *cap.Options) { o.FallbackWindow = 20 * time.Second })
	time.Sleep(time.Until(c.at))
	testwait.Eventually(t, "some are sent", func() bool { return c.sent() > n/10 })
	harness.Must(t, amidst.Stop(t.Context()))
	harness.StartBus(t, store, c, func(o *cap.Options) { o.FallbackWindow = 20 * time.Second })
	harness.WaitIdle(t, store.DB())
	c.mu.Lock()
	defer c.mu.Unlock()
	twice := 0
	for _, times := range c.times {
		if times > 1 {
			twice++
		}
	}
	if len(c.times) != n || twice > 0 || c.early > 0 {
		t.Errorf("%d messages were sent, %d more than once, %d early; want %d, once each and in time", len(c.times), twice, c.early, n)
	}
	return true
}

// TestNoDelayedMessageIsEarlyAfterAKill: what a killed process has published is
// taken over when it is due, not before.
func TestNoDelayedMessageIsEarlyAfterAKill(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	delay := 2 * harness.ShortLease
	path, c := killDelayed(t, delay)
	for ; !time.Now().Before(c.at); path, c = killDelayed(t, delay) {
		delay *= 2 // the machine was so slow that the killed process has sent them
	}
	store := harness.OpenSQLite(t, path)
	harness.StartBus(t, store, c, harness.WithShortLease)
	if n := c.sent(); n > 0 && time.Now().Before(c.at) {
		t.Errorf("%d were sent at once", n)
	}
	testwait.Eventually(t, "all are sent", func() bool { return c.sent() == delayed })
	harness.WaitIdle(t, store.DB())
	if c.early > 0 {
		t.Errorf("%d messages were sent before they were due", c.early)
	}
}

// killDelayed has a process publish messages that are due after the delay, and kills it.
func killDelayed(t *testing.T, delay time.Duration) (path string, c *timingTransport) {
	t.Helper()
	path = harness.SQLitePath(t)
	c = &timingTransport{times: map[string]int{}, at: time.Now().Add(delay).Round(0)}
	child := harness.StartChild(t, "delay", "GOCAP_TEST_DB="+path, "GOCAP_TEST_DUE="+c.at.Format(time.RFC3339Nano))
	child.Expect("published")
	child.Kill()
	return path, c
}

// delayed is how many messages delayChild publishes.
const delayed = 100

// delayChild publishes as a running bus, and waits to be killed.
func delayChild() {
	ctx := context.Background()
	at, err := time.Parse(time.RFC3339Nano, os.Getenv("GOCAP_TEST_DUE"))
	harness.Check(err)
	s, err := harness.NewShop(ctx, os.Getenv("GOCAP_TEST_DB"), func(o *cap.Options) {
		o.Transport, o.Subscriptions = &timingTransport{times: map[string]int{}}, nil
		o.Registry, o.Logger, o.FallbackWindow = &subscribe.Registry{}, slog.New(slog.DiscardHandler), harness.ShortLease
	})
	harness.Check(err)
	harness.Check(testenv.Started(ctx, s.Bus))
	for i := range delayed {
		harness.Check(s.Bus.Publish(ctx, cap.NoTx, "t", fmt.Sprint(i), cap.WithDueAt(at)))
	}
	harness.Println("published")
	select {}
}

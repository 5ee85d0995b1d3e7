package recovery

import (
	"context"
	"fmt"
	"log/slog"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"

	"gorm.io/gorm"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport/memqueue"
)

// auditing are the statements, of each dialect, that note in left_final every
// change of a row that was final already.
func auditing(db *gorm.DB) (list []string) {
	switch db.Name() {
	case "postgres":
		list = []string{
			"CREATE TABLE left_final (box text, id text)",
			"CREATE FUNCTION note_left() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN INSERT INTO left_final VALUES (TG_TABLE_NAME, OLD.id); RETURN NULL; END $$",
		}
		for _, table := range []string{"cap_published", "cap_received"} {
			list = append(list, "CREATE TRIGGER audit AFTER UPDATE ON "+table+" FOR EACH ROW WHEN (OLD.expires_at IS NOT NULL AND "+
				"(NEW.expires_at IS DISTINCT FROM OLD.expires_at OR NEW.status <> OLD.status OR NEW.retries <> OLD.retries)) EXECUTE FUNCTION note_left()")
		}
	case "mysql":
		list = []string{"CREATE TABLE left_final (box text, id text)"}
		for _, table := range []string{"cap_published", "cap_received"} {
			list = append(list, "CREATE TRIGGER audit_"+table+" AFTER UPDATE ON "+table+" FOR EACH ROW IF OLD.expires_at IS NOT NULL AND "+
				"(NOT (NEW.expires_at <=> OLD.expires_at) OR NEW.status <> OLD.status OR NEW.retries <> OLD.retries) "+
				"THEN INSERT INTO left_final VALUES ('"+table+"', hex(OLD.id)); END IF")
		}
	default:
		list = []string{harness.SQLiteAudit}
	}
	return list
}

// declareDead returns SQL that marks a third of the live instances as crashed.
func declareDead(db *gorm.DB) string {
	some := map[string]string{"postgres": "floor(random() * 3)", "mysql": "floor(rand() * 3)", "sqlite": "abs(random()) % 3"}[db.Name()]
	return "UPDATE cap_instances SET ended_at = beat_at, died = (1 = 1) WHERE ended_at IS NULL AND number % 3 = " + some
}

// TestFinalStatesSurviveTakeovers: instances are declared dead while their handlers run
// and finish, so that others take rows over at that very moment; no state that
// is final is left, and what is done in the inbox transaction is done once.
func TestFinalStatesSurviveTakeovers(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	harness.EachDeployment(t, func(t *testing.T, open harness.StartInstance) {
		t.Helper()
		effect := gormstore.Handle(func(ctx context.Context, tx *gorm.DB, id string) error {
			select {
			case <-time.After(5 * time.Millisecond):
			case <-ctx.Done():
			}
			return tx.Exec("INSERT INTO effects VALUES (?)", id).Error
		})
		var plain harness.Journal
		subs := harness.WithSubscriptions(harness.Subscribe("t", effect), subscribe.To("t", func(ctx context.Context, id string) error {
			time.Sleep(20 * time.Millisecond) // it does not notice that its lease is lost
			return plain.Handle(ctx, id)
		}, subscribe.Group("plain")))
		var services []*harness.Service
		for range 3 {
			services = append(services, open(subs, harness.WithShortLease))
		}
		db := services[0].Store.DB()
		for _, statement := range append(auditing(db), "CREATE TABLE effects (id varchar(40))") {
			harness.Must(t, db.Exec(statement).Error)
		}
		ended := make(chan struct{})
		var deaths atomic.Int64
		var killer sync.WaitGroup
		killer.Go(func() {
			tick := time.NewTicker(150 * time.Millisecond)
			defer tick.Stop()
			for done := -1; ; {
				select {
				case <-tick.C:
					// A message whose process has died five times fails permanently: they must have
					// the time to be handled, however slow the machine is.
					maxDeaths := 0
					if err := db.Raw(seenDeaths).Scan(&maxDeaths).Error; err != nil || maxDeaths > 3 || plain.Len() < done+2 {
						continue
					}
					done = plain.Len()
					deaths.Add(db.Exec(declareDead(db)).RowsAffected) // it may meet a heartbeat
				case <-ended:
					return
				}
			}
		})
		var want []string
		for i := 0; i < 120 || deaths.Load() == 0 && i < 10_000; i++ { // chance may spare all for a while
			want = append(want, fmt.Sprint(i))
			harness.Must(t, services[i%3].Bus.Publish(t.Context(), cap.NoTx, "t", fmt.Sprint(i)))
		}
		handled := func() int { return harness.Int(t, db, "SELECT count(*) FROM effects") }
		testwait.WhileProgressing(t, "most are handled", handled, func() bool { return handled() > len(want)*3/4 })
		close(ended)
		killer.Wait()
		harness.WaitIdle(t, db)
		if got := harness.Strings(t, db, "SELECT concat(box, ' ', id) FROM left_final"); len(got) > 0 {
			t.Errorf("final states were left: %q", got)
		}
		if bad := harness.Strings(t, db, "SELECT concat(name, ' ', status, ' ', last_error) FROM cap_received WHERE status <> 2 UNION ALL SELECT concat(name, ' ', status, ' ', last_error) FROM cap_published WHERE status <> 2"); len(bad) > 0 {
			t.Errorf("%d rows did not succeed: %q", len(bad), bad[:min(5, len(bad))])
		}
		harness.SameElements(t, harness.Strings(t, db, "SELECT id FROM effects"), want)
		for _, id := range want {
			if plain.Count(id) == 0 {
				t.Errorf("%s was never handled", id)
			}
		}
		dead := harness.Int(t, db, "SELECT count(*) FROM cap_instances WHERE died")
		if dead == 0 {
			t.Error("no instance was declared dead: the test shows nothing")
		}
		t.Logf("%d runs for %d messages; %d numbers were declared dead", plain.Len(), len(want), dead)
	})
}

// seenDeaths returns the highest takeover count of any message.
const seenDeaths = "SELECT coalesce(max(takeovers), 0) FROM (SELECT takeovers FROM cap_published UNION ALL SELECT takeovers FROM cap_received) AS r"

func locking(o *cap.Options) { o.UseStorageLock, o.PollInterval = true, 20*time.Millisecond }

// leftBehind commits messages with an owner of none: those of a program that has
// no engine.
func leftBehind(t *testing.T, store *gormstore.Store, from, to int) []string {
	t.Helper()
	return harness.PublishRange(t, harness.NewBus(t, store, memqueue.New(memqueue.Config{})), "t", from, to)
}

// ofAFormerOwner commits messages whose owner has no lease. Unlike unowned ones, their takeover needs the lock.
func ofAFormerOwner(t *testing.T, store *gormstore.Store, from, to int) (texts []string) {
	t.Helper()
	bus := harness.NewBus(t, store, memqueue.New(memqueue.Config{}))
	harness.Must(t, store.DB().Transaction(func(tx *gorm.DB) error {
		for n := from; n < to; n++ {
			texts = append(texts, strconv.Itoa(n))
			harness.Must(t, bus.Publish(t.Context(), tx, "t", strconv.Itoa(n)))
		}
		return tx.Exec("UPDATE cap_published SET owner = 12345 WHERE owner IS NULL AND due_at IS NOT NULL").Error
	}))
	return texts
}

// TestBrokenLockTableStopsOnlyLockedWork: without its table no instance holds a lock. What needs
// none goes on, what needs one waits, and the log stays readable.
func TestBrokenLockTableStopsOnlyLockedWork(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	harness.EachStore(t, func(t *testing.T, store *gormstore.Store) {
		t.Helper()
		var j harness.Journal
		var log harness.LogBuffer
		bus := harness.StartBus(t, store, memqueue.New(memqueue.Config{}), harness.WithSubscriptions(harness.Subscribe("t", j.Handle)), locking, harness.WithLog(&log, slog.LevelWarn))
		want := leftBehind(t, store, 0, 10)
		j.Wait(t, len(want))
		before, since := strings.Count(log.String(), "\n"), time.Now()
		harness.Must(t, store.DB().Exec("ALTER TABLE cap_lock RENAME TO away_lock").Error)
		want = append(want, ofAFormerOwner(t, store, 10, 20)...)
		end := time.After(2 * time.Second) // a hundred polls
		own := harness.PublishRange(t, bus, "t", 100, 150)
		j.Wait(t, 10+len(own))
		<-end
		if n := j.Len(); n != 10+len(own) {
			t.Errorf("%d rows of a former owner were taken without a lock", n-10-len(own))
		}
		testwait.Eventually(t, "it is logged", func() bool { return strings.Count(log.String(), "\n") > before })
		wantPacedLog(t, &log, before, since, 10)
		harness.Must(t, store.DB().Exec("ALTER TABLE away_lock RENAME TO cap_lock").Error)
		want = append(want, own...)
		j.WaitExactly(t, store.DB(), want)
	})
}

// TestLockLastsAtMostOneLease: a lock that is renewed again and again is never
// held for more than a lease from now, and passes on when its holder has gone.
func TestLockLastsAtMostOneLease(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	harness.EachStore(t, func(t *testing.T, store *gormstore.Store) {
		t.Helper()
		left := map[string]string{
			"sqlite":   "SELECT coalesce(max(held_until), 0) - (unixepoch('subsec') * 1000000) FROM cap_lock",
			"postgres": "SELECT coalesce(max(extract(epoch FROM held_until - clock_timestamp())), 0) * 1000000 FROM cap_lock",
			"mysql":    "SELECT coalesce(max(held_until), 0) - TIMESTAMPDIFF(MICROSECOND, '1970-01-01', UTC_TIMESTAMP(6)) FROM cap_lock",
		}[store.DB().Name()]
		const lease = 3 * time.Second
		short := func(o *cap.Options) { o.FallbackWindow = lease }
		q := memqueue.New(memqueue.Config{})
		var j harness.Journal
		holder := harness.NewBus(t, store, q, harness.WithSubscriptions(harness.Subscribe("t", j.Handle)), locking, short)
		harness.Must(t, testenv.Started(t.Context(), holder))
		j.WaitFor(t, leftBehind(t, store, 0, 10))
		renewals, last := 0, int64(0)
		tick := time.NewTicker(50 * time.Millisecond)
		defer tick.Stop()
		end := time.Now().Add(lease)
		for b := testwait.NewBudget(testwait.Timeout); time.Now().Before(end) || renewals < 3 && !b.Spent(); <-tick.C {
			us := microseconds(t, store.DB(), left)
			if us > last {
				renewals++
			}
			if last = us; time.Duration(us)*time.Microsecond > lease+50*time.Millisecond {
				t.Fatalf("the lock is held for %s, more than a lease of %s", time.Duration(us)*time.Microsecond, lease)
			}
		}
		if renewals < 3 {
			t.Errorf("%d renewals: the test shows nothing", renewals)
		}
		harness.StartBus(t, store, q, harness.WithSubscriptions(harness.Subscribe("t", j.Handle)), locking, short)
		harness.Must(t, holder.Stop(context.WithoutCancel(t.Context())))
		j.WaitFor(t, leftBehind(t, store, 10, 20))
	})
}

func microseconds(t *testing.T, db *gorm.DB, query string) int64 {
	t.Helper()
	var us float64
	harness.Must(t, db.Raw(query).Scan(&us).Error)
	return int64(us)
}

const frozenWorkers, frozenMessages = 4, 20

// TestFrozenProcessStartsNoQueuedHandler: a process with queued inbox messages is stopped
// past its lease, and another instance handles them. After SIGCONT it starts none of them.
func TestFrozenProcessStartsNoQueuedHandler(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	dsn := harness.NewPostgres(t)
	store := harness.OpenStore(t, "postgres", dsn, 4)
	harness.Must(t, store.Migrate(t.Context()))
	want := harness.PublishRange(t, harness.NewBus(t, store, nil), "t", 0, frozenMessages)
	resume := filepath.Join(t.TempDir(), "resume")
	child := harness.StartChild(t, "frozen", "GOCAP_TEST_RESUME="+resume, "GOCAP_TEST_DB="+dsn)
	child.Expect("blocked")
	child.Signal(syscall.SIGSTOP)

	var j harness.Journal
	other := harness.StartBus(t, store, memqueue.New(memqueue.Config{}), harness.WithSubscriptions(harness.Subscribe("t", j.Handle)))
	j.WaitExactly(t, store.DB(), want)
	harness.Stop(t, other)

	harness.Must(t, os.WriteFile(resume, nil, 0o600))
	child.Signal(syscall.SIGCONT)
	child.Expect(fmt.Sprint("started ", frozenWorkers))
	harness.Must(t, child.Wait())
}

// frozenChild holds its workers in their handlers until resumed. It then sends a marker
// through the same queue, and prints how many other handlers it has started.
func frozenChild() {
	ctx := context.Background()
	resumed := func() bool { _, err := os.Stat(os.Getenv("GOCAP_TEST_RESUME")); return err == nil } //nolint:gosec // the parent's path
	store, err := harness.Open("postgres", os.Getenv("GOCAP_TEST_DB"), 4)
	harness.Check(err)
	var started harness.Journal
	bus, err := cap.New(harness.Options(store, memqueue.New(memqueue.Config{}), harness.WithSubscriptions(harness.Subscribe("t", func(_ context.Context, id string) error {
		started.Add(id)
		for !resumed() { //nolint:revive // spin, so that the worker resumes before the lease's timer fires
		}
		return nil
	})), harness.WithShortLease, func(o *cap.Options) { o.Concurrency = frozenWorkers }))
	harness.Check(err)
	harness.Check(testenv.Started(ctx, bus))
	waitInChild("the inbox has all rows", func() bool { // memqueue confirms once it has the row
		return countInChild(store, sentRows) >= frozenMessages && started.Len() >= frozenWorkers
	})
	harness.Println("blocked")
	waitInChild("the process is resumed", resumed)
	harness.Check(bus.Publish(ctx, cap.NoTx, "t", "marker"))
	waitInChild("the marker is handled", func() bool { return started.Count("marker") > 0 })
	harness.Check(bus.Stop(ctx))
	harness.Println("started", started.Len()-started.Count("marker"))
}

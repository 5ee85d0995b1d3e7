package recovery

import (
	"math/rand/v2"
	"syscall"
	"testing"
	"time"

	"gorm.io/gorm"

	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/storage/gormstore"
)

// What a swarm is by default. A full run sets GOCAP_SWARM_ORDERS=100000, or
// GOCAP_SWARM_KILLS=1000 and GOCAP_SWARM_PROCESSES=4.
const (
	swarmProcesses = 4
	swarmOrders    = 1500
	swarmWindow    = 3 * time.Second

	// swarmBetween is how many orders have had their effect since the last kill. On a
	// machine that is too slow for its load, kills that come by the clock alone would
	// be more than the work that they interrupt, and an order would meet one after
	// the other.
	swarmBetween = 50
)

// swarmDB is a database that several processes work on.
type swarmDB struct {
	name   string
	tables []string // of the business, and what notes changes of final rows
	put    string   // a row of working, if there is none
	took   string   // from an order to its effect, in seconds
	waits  string   // is so of rows that are not final; an index has just these
}

func swarmDBs() []swarmDB {
	return []swarmDB{{
		name: "postgres",
		tables: []string{
			`CREATE TABLE orders (id text PRIMARY KEY, at timestamptz NOT NULL DEFAULT clock_timestamp())`,
			`CREATE TABLE effects (id text, at timestamptz NOT NULL DEFAULT clock_timestamp())`,
			`CREATE TABLE handled (id text)`,
			`CREATE TABLE working (id text PRIMARY KEY, pid integer)`,
			`CREATE TABLE violations (note text, id text, pid integer)`,
			`CREATE TABLE cut (id text, pid integer)`,
			`CREATE FUNCTION note_change() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
				INSERT INTO violations (note) VALUES ('final row changed: ' || OLD.id); RETURN NULL; END $$`,
			`CREATE TRIGGER audit AFTER UPDATE ON cap_published FOR EACH ROW WHEN (OLD.expires_at IS NOT NULL) EXECUTE FUNCTION note_change()`,
			`CREATE TRIGGER audit AFTER UPDATE ON cap_received FOR EACH ROW WHEN (OLD.expires_at IS NOT NULL) EXECUTE FUNCTION note_change()`,
		},
		put:   `INSERT INTO working VALUES (?, ?) ON CONFLICT DO NOTHING`,
		waits: `version = 'v1' AND due_at IS NOT NULL AND (ordering_key IS NULL OR expires_at IS NOT NULL)`,
		took:  `SELECT extract(epoch FROM e.at - o.at) FROM effects e JOIN orders o ON o.id = e.id ORDER BY 1`,
	}, {
		name: "mariadb",
		tables: []string{
			`CREATE TABLE orders (id varchar(80) PRIMARY KEY, at datetime(6) NOT NULL DEFAULT current_timestamp(6))`,
			`CREATE TABLE effects (id varchar(80), at datetime(6) NOT NULL DEFAULT current_timestamp(6), KEY (id))`,
			`CREATE TABLE handled (id varchar(80), KEY (id))`,
			`CREATE TABLE working (id varchar(80) PRIMARY KEY, pid integer)`,
			`CREATE TABLE violations (note text, id varchar(80), pid integer)`,
			`CREATE TABLE cut (id varchar(80), pid integer)`,
			`CREATE TRIGGER audit_published AFTER UPDATE ON cap_published FOR EACH ROW
				IF OLD.expires_at IS NOT NULL AND (NOT (OLD.expires_at <=> NEW.expires_at) OR OLD.status <> NEW.status OR OLD.retries <> NEW.retries)
				THEN INSERT INTO violations (note) VALUES (concat('final row changed: ', hex(OLD.id))); END IF`,
			`CREATE TRIGGER audit_received AFTER UPDATE ON cap_received FOR EACH ROW
				IF OLD.expires_at IS NOT NULL AND (NOT (OLD.expires_at <=> NEW.expires_at) OR OLD.status <> NEW.status OR OLD.retries <> NEW.retries)
				THEN INSERT INTO violations (note) VALUES (concat('final row changed: ', hex(OLD.id))); END IF`,
		},
		put:   `INSERT IGNORE INTO working VALUES (?, ?)`,
		waits: `version = 'v1' AND expires_at IS NULL`,
		took:  `SELECT timestampdiff(microsecond, o.at, e.at) / 1e6 FROM effects e JOIN orders o ON o.id = e.id ORDER BY 1`,
	}}
}

// TestSwarm: several processes publish and handle on one database, and are
// killed at random. Nothing is lost, no message is handled by two at a time, what
// is done in the inbox transaction is done once, and what a dead process left is
// taken over.
func TestSwarm(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	for _, db := range swarmDBs() {
		t.Run(db.name, func(t *testing.T) {
			t.Parallel()
			runSwarm(t, db)
		})
	}
}

// runSwarm returns the longest time from an order to its effect.
func runSwarm(t *testing.T, db swarmDB) time.Duration {
	t.Helper()
	seed := harness.EnvInt(t, "GOCAP_SWARM_SEED", time.Now().UnixNano())
	orders := int(harness.EnvInt(t, "GOCAP_SWARM_ORDERS", swarmOrders))
	processes := int(harness.EnvInt(t, "GOCAP_SWARM_PROCESSES", swarmProcesses))
	t.Logf("GOCAP_SWARM_SEED=%d GOCAP_SWARM_ORDERS=%d GOCAP_SWARM_PROCESSES=%d", seed, orders, processes)
	rng := rand.New(rand.NewPCG(uint64(seed), 2)) //nolint:gosec // repeatable on purpose
	s, store := newSwarm(t, db, processes)
	const effects = "SELECT count(*) FROM effects"
	kills, limit := 0, int(harness.EnvInt(t, "GOCAP_SWARM_KILLS", 0))
	for kills < limit || harness.Int(t, store.DB(), "SELECT count(*) FROM orders") < orders {
		goal := harness.Int(t, store.DB(), effects) + swarmBetween
		testwait.WhileProgressing(t, "orders have their effect", func() int { return harness.Int(t, store.DB(), effects) }, func() bool {
			time.Sleep(time.Duration(100+rng.IntN(900)) * time.Millisecond) // the moment of the kill
			return harness.Int(t, store.DB(), effects) >= goal
		})
		s.kill(rng.IntN(processes))
		kills++
		s.start()
	}
	s.quiet()
	harness.WaitIdle(t, store.DB())
	s.stop()
	return verifySwarm(t, store.DB(), db, kills)
}

// newSwarm makes a database with the business, and starts processes on it.
func newSwarm(t *testing.T, db swarmDB, processes int, env ...string) (*swarm, *gormstore.Store) {
	t.Helper()
	dsn := harness.NewDSN(t, db.name)
	store := harness.OpenStore(t, db.name, dsn, 4)
	harness.Must(t, store.Migrate(t.Context()))
	for _, q := range db.tables {
		harness.Must(t, store.DB().Exec(q).Error)
	}
	s := &swarm{t: t, db: db, dsn: dsn, env: env}
	for range processes {
		s.start()
	}
	return s, store
}

// TestFrozenPastItsLease: a process is frozen under load while others take its rows
// over. After it resumes, its stale outcomes change nothing, with and without storage
// locks.
func TestFrozenPastItsLease(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	for _, db := range swarmDBs() {
		for _, lock := range []string{"0", "1"} {
			t.Run(db.name+"/lock="+lock, func(t *testing.T) {
				t.Parallel()
				s, store := newSwarm(t, db, 3, "GOCAP_SWARM_LOCK="+lock)
				grow := func(n int) {
					goal := harness.Int(t, store.DB(), "SELECT count(*) FROM orders") + n
					testwait.Eventually(t, "orders are placed", func() bool { return harness.Int(t, store.DB(), "SELECT count(*) FROM orders") >= goal })
				}
				const dead = "SELECT count(*) FROM cap_instances WHERE died"
				for range 2 {
					grow(50)
					// A process that has not joined again since it resumed has no lease to lose.
					testwait.Eventually(t, "every process has both its leases", func() bool {
						return harness.Int(t, store.DB(), "SELECT count(*) FROM cap_instances WHERE ended_at IS NULL") == 2*len(s.children)
					})
					before := harness.Int(t, store.DB(), dead)
					s.children[0].Signal(syscall.SIGSTOP)
					testwait.Eventually(t, "the others take it for dead", func() bool { return harness.Int(t, store.DB(), dead) > before })
					time.Sleep(swarmWindow) // it stays frozen while they take its rows over
					s.children[0].Signal(syscall.SIGCONT)
					grow(50)
				}
				s.quiet()
				harness.WaitIdle(t, store.DB())
				s.stop()
				verifySwarm(t, store.DB(), db, 0)
			})
		}
	}
}

// verifySwarm returns the longest time from an order to its effect.
func verifySwarm(t *testing.T, db *gorm.DB, kind swarmDB, kills int) time.Duration {
	t.Helper()
	placed := harness.Int(t, db, "SELECT count(*) FROM orders")
	for what, query := range map[string]string{
		"orders without effect":      "SELECT count(*) FROM orders o WHERE NOT EXISTS (SELECT 1 FROM effects e WHERE e.id = o.id)",
		"orders not handled":         "SELECT count(*) FROM orders o WHERE NOT EXISTS (SELECT 1 FROM handled h WHERE h.id = o.id)",
		"effects without order":      "SELECT count(*) FROM effects e WHERE NOT EXISTS (SELECT 1 FROM orders o WHERE o.id = e.id)",
		"effects more than once":     "SELECT count(*) - count(DISTINCT id) FROM effects",
		"messages that failed":       "SELECT count(*) FROM cap_published WHERE status <> 2",
		"deliveries that failed":     "SELECT count(*) FROM cap_received WHERE status <> 2",
		"deliveries of failed tries": "SELECT count(*) FROM cap_received WHERE retries > 0",
	} {
		if n := harness.Int(t, db, query); n != 0 {
			t.Errorf("%s: %d of %d", what, n, placed)
		}
	}
	for _, note := range harness.Strings(t, db, "SELECT note FROM violations v WHERE NOT EXISTS (SELECT 1 FROM cut c WHERE c.id = v.id AND c.pid = v.pid)") {
		t.Error(note)
	}
	for _, why := range harness.Strings(t, db, "SELECT last_error FROM cap_published WHERE status <> 2 UNION SELECT last_error FROM cap_received WHERE status <> 2") {
		t.Log("failed:", why)
	}
	var took []float64
	harness.Must(t, db.Raw(kind.took).Scan(&took).Error)
	if len(took) == 0 {
		t.Fatal("no order had an effect")
	}
	taken := harness.Int(t, db, "SELECT count(DISTINCT number) FROM cap_instances WHERE died")
	t.Logf("%d kills, %d orders, %d numbers died; the slowest order took %.2f s to its effect", kills, placed, taken, took[len(took)-1])
	return time.Duration(took[len(took)-1] * float64(time.Second))
}

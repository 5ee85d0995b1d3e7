package upgrade

import (
	"crypto/rand"
	"net/url"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/go-sql-driver/mysql"
	"gorm.io/gorm"

	"github.com/capbus/gocap/integration/upgrade/service"
	"github.com/capbus/gocap/internal/testenv"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/storage/gormstore"
)

// wait bounds the wait for one event.
const wait = time.Minute

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

func eventually(t *testing.T, what string, is func() bool) {
	t.Helper()
	for deadline := time.Now().Add(wait); !is(); time.Sleep(25 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("not within %v: %s", wait, what)
		}
	}
}

// deployment is the databases that the instances of one test share.
type deployment struct {
	t         *testing.T
	cfg       service.Config
	db, queue *gorm.DB
	operator  *operator.Operator
}

func openStore(t *testing.T, database, dsn string) *gormstore.Store {
	t.Helper()
	store, err := service.Config{Database: database, DSN: dsn}.OpenStore()
	must(t, err)
	t.Cleanup(func() { must(t, store.Close()) })
	return store
}

func newDatabase(t *testing.T, database string) string {
	t.Helper()
	name := "gocap_upgrade_" + strings.ToLower(rand.Text()[:12])
	create := func(dsn, dropOptions string) {
		server := openStore(t, database, dsn).DB()
		must(t, server.Exec("CREATE DATABASE "+name).Error)
		t.Cleanup(func() { must(t, server.Exec("DROP DATABASE "+name+dropOptions).Error) })
	}
	if database == "mariadb" {
		create(testenv.MySQL(t), "")
		c, err := mysql.ParseDSN(testenv.MySQL(t))
		must(t, err)
		c.DBName = name
		return c.FormatDSN()
	}
	create(testenv.Postgres(t), " WITH (FORCE)")
	u, err := url.Parse(testenv.Postgres(t))
	must(t, err)
	u.Path = "/" + name
	return u.String()
}

func newDeployment(t *testing.T, database string) *deployment {
	t.Helper()
	server := strings.Replace(database, "sqlite", "postgres", 1) // SQLite cannot hold the queue
	dsn := newDatabase(t, server)
	cfg := service.Config{Database: database, DSN: dsn, QueueDSN: dsn}
	if database == "sqlite" {
		cfg.DSN = filepath.Join(t.TempDir(), "service.db")
	}
	store := openStore(t, database, cfg.DSN)
	must(t, store.DB().AutoMigrate(&service.Effect{}))
	op, err := operator.New(store, operator.Config{})
	must(t, err)
	return &deployment{t, cfg, store.DB(), openStore(t, server, dsn).DB(), op}
}

func (d *deployment) count(query *gorm.DB) int {
	d.t.Helper()
	var n int64
	must(d.t, query.Count(&n).Error)
	return int(n)
}

// drain waits until no message is on its way, and returns the effects in their order.
func (d *deployment) drain() []service.Effect {
	d.t.Helper()
	idle := func(box operator.Box) bool {
		pending := operator.Filter{Box: box, States: []operator.State{operator.Scheduled, operator.Delayed, operator.Retrying}}
		page, err := d.operator.List(d.t.Context(), pending, operator.Page{Limit: 1})
		must(d.t, err)
		return len(page.Messages) == 0
	}
	eventually(d.t, "the outbox is drained", func() bool { return idle(operator.Published) })
	eventually(d.t, "the queue is drained", func() bool { return d.count(d.queue.Table("cap_queue_deliveries")) == 0 })
	eventually(d.t, "the inbox is drained", func() bool { return idle(operator.Received) })
	var effects []service.Effect
	must(d.t, d.db.Order("id").Find(&effects).Error)
	return effects
}

package upgrade

import (
	"fmt"
	"testing"

	"gorm.io/gorm"

	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/integration/upgrade/service"
	"github.com/capbus/gocap/internal/testwait"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/storage/gormstore"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// deployment is the databases and the broker that the instances of one test share.
type deployment struct {
	t         *testing.T
	cfg       service.Config
	db, queue *gorm.DB
	operator  *operator.Operator
	inspect   func() brokerState
}

func openStore(t *testing.T, database, dsn string) *gormstore.Store {
	t.Helper()
	store, err := service.Config{Database: database, DSN: dsn}.OpenStore()
	must(t, err)
	t.Cleanup(func() { must(t, store.Close()) })
	return store
}

// newDeployment has a SQL queue, in the service's database unless that is SQLite.
func newDeployment(t *testing.T, database string) *deployment {
	t.Helper()
	d := newService(t, database, harness.NewDSN(t, database))
	server, dsn := database, d.cfg.DSN
	if database == "sqlite" {
		server, dsn = "postgres", harness.NewDSN(t, "postgres")
	}
	d.queue = openStore(t, server, dsn).DB()
	d.cfg.Broker = service.Broker{Kind: server, Address: dsn}
	d.inspect = func() brokerState { return brokerState{unacknowledged: d.count(d.queue.Table("cap_queue_deliveries"))} }
	return d
}

// newService is a deployment that has no broker yet.
func newService(t *testing.T, database, dsn string) *deployment {
	t.Helper()
	store := openStore(t, database, dsn)
	must(t, store.DB().AutoMigrate(&service.Effect{}))
	op, err := operator.New(store, operator.Config{})
	must(t, err)
	return &deployment{t: t, cfg: service.Config{Database: database, DSN: dsn, Groups: []string{"plain", "keyed"}}, db: store.DB(), operator: op}
}

// with returns the configuration of an instance that serves only these groups.
func (d *deployment) with(groups ...string) service.Config {
	cfg := d.cfg
	cfg.Groups = groups
	return cfg
}

func (d *deployment) effects() int {
	d.t.Helper()
	return d.count(d.db.Model(&service.Effect{}))
}

func (d *deployment) count(query *gorm.DB) int {
	d.t.Helper()
	var n int64
	must(d.t, query.Count(&n).Error)
	return int(n)
}

// drain waits for at least n effects and until no message is on its way. It returns the
// effects in their order.
func (d *deployment) drain(n int) []service.Effect {
	d.t.Helper()
	testwait.WhileProgressing(d.t, fmt.Sprint(n, " effects"), d.effects, func() bool { return d.effects() >= n })
	idle := func(box operator.Box) bool {
		pending := operator.Filter{Box: box, States: []operator.State{operator.Scheduled, operator.Delayed, operator.Retrying}}
		page, err := d.operator.List(d.t.Context(), pending, operator.Page{Limit: 1})
		must(d.t, err)
		return len(page.Messages) == 0
	}
	testwait.Eventually(d.t, "the outbox is drained", func() bool { return idle(operator.Published) })
	testwait.Eventually(d.t, "the queue is drained", func() bool { return d.inspect().unacknowledged == 0 })
	testwait.Eventually(d.t, "the inbox is drained", func() bool { return idle(operator.Received) })
	var effects []service.Effect
	must(d.t, d.db.Order("id").Find(&effects).Error)
	return effects
}

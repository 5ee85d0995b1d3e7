package upgrade

import (
	"fmt"
	"testing"

	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo"
	"go.mongodb.org/mongo-driver/v2/mongo/options"
	"gorm.io/gorm"

	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/integration/upgrade/service"
	"github.com/capbus/gocap/integration/upgrade/service/format3"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/storage/mongodb"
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
	mongo     *mongo.Database // instead of db
	metadata  storage.Metadata
	operator  *operator.Operator
	inspect   func() brokerState

	// rolling means that the release may run beside the working tree, and read what that has written.
	rolling bool
	// formats has the stored format of each program. That of the working tree is above all others.
	formats map[string]int
}

func openStore(t *testing.T, database, dsn string) *gormstore.Store {
	t.Helper()
	store, err := service.Config{Database: database, DSN: dsn}.OpenStore()
	must(t, err)
	t.Cleanup(func() { must(t, store.Close()) })
	return store
}

// newDeployment has a SQL queue, in the service's database unless that is SQLite or MongoDB.
func newDeployment(t *testing.T, database string) *deployment {
	t.Helper()
	d := newService(t, database, harness.NewDSN(t, database))
	server, dsn := database, d.cfg.DSN
	if database == "sqlite" || database == harness.MongoDB {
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
	d := &deployment{t: t, cfg: service.Config{Database: database, DSN: dsn, Groups: []string{"plain", "keyed"}}}
	var store storage.Storage
	if database == harness.MongoDB {
		s := harness.OpenAnyStore(t, database, dsn, 0).(*mongodb.Store)
		store, d.metadata, d.mongo = s, s, s.Database()
		must(t, d.mongo.CreateCollection(t.Context(), format3.Effects))
	} else {
		s := openStore(t, database, dsn)
		store, d.metadata, d.db = s, s, s.DB()
		must(t, d.db.AutoMigrate(&service.Effect{}))
	}
	var err error
	d.operator, err = operator.New(store, operator.Config{})
	must(t, err)
	return d
}

// with returns the configuration of an instance that serves only these groups.
func (d *deployment) with(groups ...string) service.Config {
	cfg := d.cfg
	cfg.Groups = groups
	return cfg
}

// readers returns the instances that must be able to read the data once the second version has used it.
func (d *deployment) readers(second, first *instance) []*instance {
	if d.rolling {
		return []*instance{second, first}
	}
	return []*instance{second}
}

func (d *deployment) effects() int {
	d.t.Helper()
	return d.effectsWhere(map[string]any{})
}

// effectsWhere counts the effects whose fields have these values.
func (d *deployment) effectsWhere(fields map[string]any) int {
	d.t.Helper()
	if d.mongo == nil {
		return d.count(d.db.Model(&service.Effect{}).Where(fields))
	}
	n, err := d.mongo.Collection(format3.Effects).CountDocuments(d.t.Context(), fields)
	must(d.t, err)
	return int(n)
}

// readEffects returns the effects in their order.
func (d *deployment) readEffects() (effects []service.Effect) {
	d.t.Helper()
	if d.mongo == nil {
		must(d.t, d.db.Order("id").Find(&effects).Error)
		return effects
	}
	cursor, err := d.mongo.Collection(format3.Effects).Find(d.t.Context(), bson.M{}, options.Find().SetSort(bson.M{"id": 1}))
	must(d.t, err)
	must(d.t, cursor.All(d.t.Context(), &effects))
	return effects
}

// pausePlainGroup pauses that group on its only instance, and waits until the SQL queue has no receiver for it.
func (d *deployment) pausePlainGroup(in *instance) {
	d.t.Helper()
	in.do("pause")
	testwait.Eventually(d.t, "the group has paused", func() bool {
		return d.count(d.queue.Table("cap_queue_receivers r, cap_queue_groups g").Where("g.id = r.group_id AND NOT g.ordered")) == 0
	})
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
	return d.readEffects()
}

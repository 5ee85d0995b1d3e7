package recovery

import (
	"context"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"gorm.io/gorm"

	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/storage/mysql"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport/memqueue"
)

// flushCost is what one order costs, from its transaction until its handler has run.
type flushCost struct{ micros, statements, commits, flushes float64 }

// BenchmarkOutboxFlush shows the cost of the write with which a poll of the outbox waits for the disk, on MariaDB
// with a synchronous binary log. AllowLoss leaves that write out. Each iteration runs once with and once without it.
func BenchmarkOutboxFlush(b *testing.B) {
	server := testenv.StartMariaDB(b, "log-bin=binlog", "sync-binlog=1")
	admin := harness.OpenStore(b, "mariadb", server.DSN, 1).DB()
	var databases int
	for _, load := range []flushLoad{{"one at a time", 1, 300, true}, {"one publisher", 1, 600, false}, {"16 publishers", 16, 3200, false}} {
		b.Run(load.name, func(b *testing.B) {
			costs := map[bool][]flushCost{}
			order := []bool{false, true}
			for b.Loop() {
				for _, allowLoss := range order {
					databases++
					name := fmt.Sprint("shop", databases)
					harness.Must(b, admin.Exec("CREATE DATABASE "+name).Error)
					costs[allowLoss] = append(costs[allowLoss], load.run(b, admin, server.DSN+name, allowLoss))
				}
				slices.Reverse(order)
			}
			b.ReportMetric(0, "ns/op")
			for unit, value := range map[string]func(flushCost) float64{
				"µs":         func(c flushCost) float64 { return c.micros },
				"statements": func(c flushCost) float64 { return c.statements },
				"commits":    func(c flushCost) float64 { return c.commits },
				"flushes":    func(c flushCost) float64 { return c.flushes },
			} {
				b.ReportMetric(median(costs[false], value), unit+"-with")
				b.ReportMetric(median(costs[true], value), unit+"-without")
			}
		})
	}
}

type flushLoad struct {
	name               string
	publishers, orders int
	awaitsHandler      bool // before each next order
}

func (l flushLoad) run(b *testing.B, admin *gorm.DB, dsn string, allowLoss bool) flushCost {
	b.Helper()
	store, err := mysql.Open(dsn, mysql.Config{AllowLoss: allowLoss, GORM: harness.QuietGORM()})
	harness.Must(b, err)
	defer func() { harness.Must(b, store.Close()) }()
	handled := make(chan struct{}, l.orders)
	count := subscribe.To("order.placed", func(context.Context, harness.Order) error {
		handled <- struct{}{}
		return nil
	}, subscribe.Group("count"))
	bus := harness.StartBus(b, harness.WithOrderTables(b, store), memqueue.New(memqueue.Config{}), harness.WithSubscriptions(count))
	defer harness.Stop(b, bus)

	before, began := serverCounts(b, admin), time.Now()
	var publishers sync.WaitGroup
	var placed atomic.Int64
	for range l.publishers {
		publishers.Go(func() {
			for id := placed.Add(1); id <= int64(l.orders); id = placed.Add(1) {
				if err := harness.PlaceOrder(b.Context(), bus, store, fmt.Sprint(id)); err != nil {
					b.Error(err)
					return
				}
				if l.awaitsHandler {
					<-handled
				}
			}
		})
	}
	publishers.Wait()
	for i := 0; i < l.orders && !l.awaitsHandler && !b.Failed(); i++ {
		<-handled
	}
	elapsed, after, n := time.Since(began), serverCounts(b, admin), float64(l.orders)
	return flushCost{
		micros:     float64(elapsed.Microseconds()) / n,
		statements: (after.statements - before.statements) / n,
		commits:    (after.commits - before.commits) / n,
		flushes:    (after.flushes - before.flushes) / n,
	}
}

func serverCounts(b *testing.B, db *gorm.DB) flushCost {
	b.Helper()
	status := func(names ...string) float64 {
		return float64(harness.Int(b, db, "SELECT CAST(sum(variable_value) AS SIGNED) FROM information_schema.global_status WHERE variable_name IN ?", names))
	}
	return flushCost{statements: status("Questions"), commits: status("Binlog_commits"), flushes: status("Binlog_group_commits", "Innodb_data_fsyncs")}
}

func median(costs []flushCost, value func(flushCost) float64) float64 {
	var values []float64
	for _, c := range costs {
		values = append(values, value(c))
	}
	slices.Sort(values)
	return values[len(values)/2]
}

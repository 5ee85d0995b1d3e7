package mysql_test

import (
	"context"
	"database/sql"
	"strconv"
	"sync/atomic"
	"testing"

	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/storage/internal/sqltest"
)

// BenchmarkPublish is a business transaction without and with a message, by 1
// and 8 writers, with and without interpolateParams.
func BenchmarkPublish(b *testing.B) {
	for _, params := range []string{"interpolateParams=true", "interpolateParams=false"} {
		s := open(b, dsn(b, newDatabase(b, ""), params))
		must(b, s.Migrate(b.Context()))
		must(b, s.DB().Exec("CREATE TABLE business (id BIGINT AUTO_INCREMENT PRIMARY KEY, v BLOB)").Error)
		for _, writers := range []int{1, 8} {
			for _, n := range []int{0, 1} {
				b.Run(params+"/writers="+strconv.Itoa(writers)+"/messages="+strconv.Itoa(n), func(b *testing.B) {
					publishMany(b, s, writers, n)
				})
			}
		}
	}
}

func publishMany(b *testing.B, s *gormstore.Store, writers, messages int) {
	b.Helper()
	pool := sqltest.Pool(b, s)
	body := make([]byte, 256)
	b.SetParallelism(max(writers/2, 1)) // of two CPUs
	var busy atomic.Int64
	b.RunParallel(func(pb *testing.PB) {
		if busy.Add(1) > int64(writers) {
			return
		}
		for pb.Next() {
			if err := publishOne(pool, s, body, messages); err != nil {
				b.Error(err)
				return
			}
		}
	})
	b.ReportMetric(float64(b.N)/b.Elapsed().Seconds(), "tx/s")
}

func publishOne(pool *sql.DB, s storage.Storage, body []byte, messages int) error {
	ctx := context.Background()
	tx, err := pool.BeginTx(ctx, nil)
	if err != nil {
		return err
	}
	defer func() { _ = tx.Rollback() }()
	if _, err = tx.ExecContext(ctx, "INSERT INTO business (v) VALUES (?)", body); err != nil {
		return err
	}
	if messages > 0 {
		w, err := s.Bind(tx)
		if err != nil {
			return err
		}
		rec := sqltest.Outgoing(7)
		rec.Body = body
		if err := w.Append(ctx, rec); err != nil {
			return err
		}
	}
	return tx.Commit()
}

func BenchmarkIdle(b *testing.B) { sqltest.BenchIdle(b, newStore(b)) }

func BenchmarkHandlerTransaction(b *testing.B) { sqltest.BenchHandlerTransaction(b, newStore(b)) }

package sqlite_test

import (
	"context"
	"database/sql"
	"strconv"
	"testing"
	"time"

	"gorm.io/gorm"

	"github.com/capbus/gocap/internal/ids"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/internal/sqltest"
	"github.com/capbus/gocap/storage/sqlite"
)

func normal(c *sqlite.Config) { c.Synchronous = "NORMAL" }

// BenchmarkBegin is what the bounded waiting costs: an empty transaction of the
// store's pool against one of the plain *sql.DB.
func BenchmarkBegin(b *testing.B) {
	s := newStore(b, normal)
	pool := s.DB().ConnPool.(gorm.TxBeginner)
	plain, err := s.DB().DB()
	must(b, err)
	for _, c := range []struct {
		name string
		pool gorm.TxBeginner
	}{{"bounded", pool}, {"plain", plain}} {
		b.Run(c.name, func(b *testing.B) {
			for b.Loop() {
				tx, err := c.pool.BeginTx(b.Context(), nil)
				must(b, err)
				must(b, tx.Commit())
			}
		})
	}
}

// BenchmarkPublish is a business transaction without and with a message.
func BenchmarkPublish(b *testing.B) {
	for _, sync := range []string{"NORMAL", "FULL"} {
		s := newStore(b, func(c *sqlite.Config) { c.Synchronous = sync })
		must(b, s.DB().Exec("CREATE TABLE business (id INTEGER PRIMARY KEY, v BLOB)").Error)
		sqltest.Join(b, s, storage.Outbox)
		body := make([]byte, 256)
		for _, n := range []int{0, 1} {
			b.Run(sync+"/sql/messages="+strconv.Itoa(n), func(b *testing.B) {
				for b.Loop() {
					tx, err := s.DB().ConnPool.(gorm.TxBeginner).BeginTx(b.Context(), nil)
					must(b, err)
					_, err = tx.Exec("INSERT INTO business (v) VALUES (?)", body)
					must(b, err)
					if n > 0 {
						must(b, appendOne(s, tx, body))
					}
					must(b, tx.Commit())
				}
			})
			b.Run(sync+"/gorm/messages="+strconv.Itoa(n), func(b *testing.B) {
				type Business struct {
					ID int64
					V  []byte
				}
				for b.Loop() {
					must(b, s.DB().Transaction(func(tx *gorm.DB) error {
						if err := tx.Table("business").Create(&Business{V: body}).Error; err != nil || n == 0 {
							return err
						}
						return appendOne(s, tx, body)
					}))
				}
			})
		}
	}
}

func appendOne(s storage.Storage, tx any, body []byte) error {
	w, err := s.Bind(tx)
	if err != nil {
		return err
	}
	return w.Append(context.Background(), &storage.Record{
		ID: ids.New(), Version: sqltest.Version, Topic: "orders.created", Owner: 7, Headers: []byte(`{"a":"b"}`), Body: body,
	})
}

const batch = 500

// BenchmarkIdle is what a member with nothing to do costs.
func BenchmarkIdle(b *testing.B) {
	s := newStore(b)
	m := sqltest.Join(b, s, storage.Outbox)
	b.Run("due", func(b *testing.B) {
		for b.Loop() {
			sqltest.Due(b, m, sqltest.OutLane(batch))
		}
	})
	b.Run("takeover", func(b *testing.B) {
		for b.Loop() {
			_, err := m.TakeOver(b.Context(), sqltest.OutLane(batch))
			must(b, err)
		}
	})
}

// BenchmarkHandlerTransaction is an inbox transaction with one write in it.
func BenchmarkHandlerTransaction(b *testing.B) {
	s := newStore(b)
	m := sqltest.Join(b, s, storage.Inbox)
	must(b, s.DB().Exec("CREATE TABLE business (id INTEGER PRIMARY KEY, v BLOB)").Error)
	n := 0
	for b.Loop() {
		b.StopTimer()
		n++
		rec := sqltest.Incoming(strconv.Itoa(n))
		_, err := m.Accept(b.Context(), rec)
		must(b, err)
		b.StartTimer()
		tx, err := s.Begin(b.Context())
		must(b, err)
		_, err = tx.Value().(*gorm.DB).Statement.ConnPool.(*sql.Tx).Exec("INSERT INTO business (v) VALUES (x'00')")
		must(b, err)
		must(b, tx.Settle(b.Context(), m, storage.Outcome{ID: rec.ID, Kind: storage.Succeed, After: time.Hour}))
		must(b, tx.Commit())
	}
}

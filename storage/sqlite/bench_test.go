package sqlite_test

import (
	"context"
	"strconv"
	"testing"

	"gorm.io/gorm"

	"github.com/capbus/gocap/internal/message/ids"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/internal/sqltest"
	"github.com/capbus/gocap/storage/sqlite"
)

func normal(c *sqlite.Config) {
	c.Synchronous = "NORMAL"
	c.AllowLoss = true
}

// BenchmarkBegin is what the bounded waiting costs: an empty transaction of the
// store's pool against one of the plain *sql.DB.
func BenchmarkBegin(b *testing.B) {
	s := newStore(b, normal)
	pool := s.DB().ConnPool.(gorm.TxBeginner)
	plain := sqltest.Pool(b, s)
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

func BenchmarkIdle(b *testing.B) { sqltest.BenchIdle(b, newStore(b)) }

func BenchmarkHandlerTransaction(b *testing.B) { sqltest.BenchHandlerTransaction(b, newStore(b)) }

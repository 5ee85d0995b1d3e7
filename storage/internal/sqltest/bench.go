package sqltest

import (
	"testing"
	"time"

	"gorm.io/gorm"

	"github.com/capbus/gocap/internal/message/ids"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore"
)

// BenchIdle is what a member with nothing to do costs.
func BenchIdle(b *testing.B, s *gormstore.Store) {
	b.Helper()
	m := Join(b, s, storage.Outbox)
	b.Run("due", func(b *testing.B) {
		for b.Loop() {
			Due(b, m, OutboxQuery(500))
		}
	})
	b.Run("takeover", func(b *testing.B) {
		for b.Loop() {
			_, err := m.TakeOver(b.Context(), OutboxQuery(500))
			must(b, err)
		}
	})
}

// BenchHandlerTransaction is an inbox transaction with one write in it.
func BenchHandlerTransaction(b *testing.B, s *gormstore.Store) {
	b.Helper()
	m := Join(b, s, storage.Inbox)
	must(b, s.DB().Exec("CREATE TABLE business (v BLOB)").Error)
	for b.Loop() {
		b.StopTimer()
		rec := Incoming(storage.ID(ids.New()).String())
		_, err := m.Accept(b.Context(), rec)
		must(b, err)
		b.StartTimer()
		tx, err := s.Begin(b.Context())
		must(b, err)
		must(b, tx.Value().(*gorm.DB).Exec("INSERT INTO business (v) VALUES (x'00')").Error)
		must(b, tx.Settle(b.Context(), m, storage.Outcome{ID: rec.ID, Kind: storage.Succeed, After: time.Hour}))
		must(b, tx.Commit())
	}
}

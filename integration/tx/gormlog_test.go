package tx

import (
	"log"
	"strings"
	"testing"

	"gorm.io/gorm"
	"gorm.io/gorm/logger"

	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/storage/mysql"
	"github.com/capbus/gocap/storage/postgres"
	"github.com/capbus/gocap/storage/sqlite"
)

//nolint:paralleltest // it replaces gorm's default logger
func TestGormLogsNoParametersByDefault(t *testing.T) {
	original := logger.Default
	defer func() { logger.Default = original }()
	for _, kind := range []string{"sqlite", "postgres", "mariadb", "own logger"} {
		t.Run(kind, func(t *testing.T) {
			var output harness.LogBuffer
			logger.Default = logger.New(log.New(&output, "", 0), logger.Config{LogLevel: logger.Warn})
			var store *gormstore.Store
			var err error
			secrets := 0
			switch kind {
			case "sqlite":
				store, err = sqlite.Open(harness.SQLitePath(t), sqlite.Config{GORM: &gorm.Config{}})
			case "postgres":
				store, err = postgres.Open(harness.NewDSN(t, kind), postgres.Config{})
			case "mariadb":
				store, err = mysql.Open(harness.NewDSN(t, kind), mysql.Config{})
			default:
				secrets = 3
				store, err = sqlite.Open(harness.SQLitePath(t), sqlite.Config{GORM: &gorm.Config{Logger: logger.Default}})
			}
			harness.Must(t, err)
			defer func() { harness.Must(t, store.Close()) }()
			harness.Must(t, store.Migrate(t.Context()))
			tx, err := store.Begin(t.Context())
			harness.Must(t, err)
			defer tx.Rollback()
			const query = "SELECT 1 FROM missing WHERE name = ?"
			db := tx.Value().(*gorm.DB)
			db.Exec(query, "secret")
			db.Debug().Exec(query, "secret")
			db.Raw(query, "secret").Scan(new(int))
			if text := output.String(); strings.Count(text, "secret") != secrets || strings.Count(text, "gormlog_test.go") != 3 {
				t.Errorf("want three statements with their callers and %d values:\n%s", secrets, text)
			}
		})
	}
}

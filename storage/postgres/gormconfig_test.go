package postgres_test

import (
	"errors"
	"testing"

	"gorm.io/gorm"
	"gorm.io/gorm/logger"
	"gorm.io/gorm/schema"

	"github.com/capbus/gocap/storage/postgres"
)

// The steps are those of "Fewer round trips" in docs/sizing.md.
func TestServiceKeepsItsGORMConfigAndPlugins(t *testing.T) {
	t.Parallel()
	type charge struct{ ID int }
	config := &gorm.Config{TranslateError: true, NamingStrategy: schema.NamingStrategy{TablePrefix: "shop_"}, Logger: logger.Discard}
	store := open(t, newDatabase(t), postgres.Config{GORM: config, MaxConns: 40})
	db := store.DB()
	creates := 0
	must(t, db.Callback().Create().Register("count", func(*gorm.DB) { creates++ }))
	must(t, db.Exec("CREATE TABLE shop_charges (id integer PRIMARY KEY)").Error)
	must(t, db.Create(&charge{1}).Error)
	err := store.ContextDB().WithContext(t.Context()).Create(&charge{1}).Error
	if !errors.Is(err, gorm.ErrDuplicatedKey) || creates != 2 {
		t.Errorf("the duplicate returned %v, and the callback ran %d times", err, creates)
	}
}

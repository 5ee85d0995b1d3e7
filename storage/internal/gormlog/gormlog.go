// Package gormlog keeps the parameters of statements out of gorm's log, because they may be decrypted content.
package gormlog

import (
	"context"
	"reflect"

	"gorm.io/gorm"
	"gorm.io/gorm/logger"

	"github.com/capbus/gocap/storage/internal/gormctx"
)

// Open opens a gorm database, and registers the callbacks of gormctx. Unless cfg has a logger, it uses gorm's default one
// without parameters.
func Open(dialector gorm.Dialector, cfg *gorm.Config) (*gorm.DB, error) {
	db, err := open(dialector, cfg)
	if err != nil {
		return db, err
	}
	return db, gormctx.KeepOnHandle(db)
}

func open(dialector gorm.Dialector, cfg *gorm.Config) (*gorm.DB, error) {
	if cfg.Logger != nil {
		return gorm.Open(dialector, cfg)
	}
	cfg.Logger = withoutParams{logger.Default}
	db, err := gorm.Open(dialector, cfg)
	if err != nil {
		return db, err
	}
	// DB.Scan formats its statement with a temporary recorder, which ignores the logger's filter.
	recorder := reflect.TypeOf(&logger.Recorder)
	return db, db.Callback().Row().Register("gocap:omit_parameters", func(tx *gorm.DB) {
		if _, ours := db.Logger.(withoutParams); ours && reflect.TypeOf(tx.Logger) == recorder {
			tx.Logger = withoutParams{tx.Logger}
		}
	})
}

type withoutParams struct{ logger.Interface }

func (l withoutParams) LogMode(level logger.LogLevel) logger.Interface {
	return withoutParams{l.Interface.LogMode(level)}
}

// ParamsFilter implements gorm.ParamsFilter.
func (withoutParams) ParamsFilter(_ context.Context, sql string, _ ...any) (string, []any) {
	return sql, nil
}

package compare

import (
	"context"
	"net/url"
	"strings"

	gormpostgres "gorm.io/driver/postgres"
	"gorm.io/gorm"

	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/storage/mysql"
	"github.com/capbus/gocap/storage/pgxstore"
	"github.com/capbus/gocap/storage/postgres"
)

// processConns is the size of the pool of a process.
const processConns = 10

// processOpener opens the store of one process on the site's tables.
type processOpener func(ctx context.Context, s *site) (*gormstore.Store, error)

// twoProcesses makes the site's schema or database, and opens two stores on it.
func (s *site) twoProcesses(ctx context.Context, openFirst, openSecond processOpener) (first, second *gormstore.Store, err error) {
	if s.usesMySQLDriver() {
		s.dsn, err = s.mysqlDSN(ctx, 0)
	} else {
		_, err = s.postgres(ctx)
	}
	if err != nil {
		return nil, nil, err
	}
	if first, err = openFirst(ctx, s); err != nil {
		return nil, nil, err
	}
	s.closeLater(first)
	if second, err = openSecond(ctx, s); err != nil {
		return nil, nil, err
	}
	s.closeLater(second)
	return first, second, nil
}

func openedPostgres(_ context.Context, s *site) (*gormstore.Store, error) {
	return postgres.Open(s.dsn, postgres.Config{MaxConns: processConns, GORM: gormConfig()})
}

func openedMySQL(_ context.Context, s *site) (*gormstore.Store, error) {
	return mysql.Open(s.dsn, mysql.Config{MaxConns: processConns, GORM: gormConfig()})
}

func pgxPostgres(ctx context.Context, s *site) (*gormstore.Store, error) {
	pool, err := s.pgxPool(ctx, s.dsn, processConns, pgxstore.Configure)
	if err != nil {
		return nil, err
	}
	return pgxstore.New(pool, pgxstore.Config{}), nil
}

func ownPostgres(_ context.Context, s *site) (*gormstore.Store, error) {
	db, err := gorm.Open(gormpostgres.Open(s.dsn), gormConfig())
	if err != nil {
		return nil, err
	}
	pool, err := db.DB()
	if err != nil {
		return nil, err
	}
	pool.SetMaxOpenConns(processConns)
	pool.SetMaxIdleConns(processConns)
	return gormstore.New(db, gormstore.Config{Closer: pool}), nil
}

// pooledPostgres starts a PgBouncer in transaction mode for the process.
func pooledPostgres(ctx context.Context, s *site) (*gormstore.Store, error) {
	dir, err := s.folder()
	if err != nil {
		return nil, err
	}
	pooler, err := testenv.RunPgBouncer(ctx, dir, s.o.postgres)
	if err != nil {
		return nil, err
	}
	s.later(func(context.Context) error { return pooler.Remove() })
	pooled, err := url.Parse(pooler.DSN)
	if err != nil {
		return nil, err
	}
	direct, err := url.Parse(s.o.postgres)
	if err != nil {
		return nil, err
	}
	pooled.Path = direct.Path
	pooled.RawQuery = strings.Join([]string{pooled.RawQuery, "default_query_exec_mode=exec"}, "&")
	return postgres.Open(pooled.String(), postgres.Config{Schema: s.name, MaxConns: processConns, GORM: gormConfig()})
}

package compare

import (
	"context"
	"errors"
	"fmt"
	"os"
	"strings"
	"time"

	mysqldriver "github.com/go-sql-driver/mysql"
	gormmysql "gorm.io/driver/mysql"
	"gorm.io/gorm"

	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/storage/mysql"
)

// These values of scenario.storage choose the server and the pool, for gocap and for the hand-written code alike.
const (
	onMySQL          = "mysql"            // mysql.Open
	onOwnPool        = "mysql own pool"   // gormstore.New on gorm's usual DSN
	onMariaDB        = "mariadb"          // mysql.Open on the server of the flag -mysql
	onMariaDBOwnPool = "mariadb own pool" // gormstore.New on that server
)

func (s *site) usesMySQLDriver() bool {
	return s.sc.storage == onMySQL || s.sc.storage == onOwnPool || s.usesMariaDB()
}

func (s *site) usesMariaDB() bool {
	return s.sc.storage == onMariaDB || s.sc.storage == onMariaDBOwnPool
}

// mysqlNode is started by the first variant that needs it, and serves all.
type mysqlNode struct {
	server *testenv.Server
	dir    string
}

func (n *mysqlNode) address(ctx context.Context) (dsn string, err error) {
	if n.server == nil {
		if n.dir, err = os.MkdirTemp("", "compare"); err != nil {
			return "", err
		}
		if n.server, err = testenv.RunMySQL(ctx, n.dir); err != nil {
			return "", err
		}
	}
	return n.server.DSN, nil
}

func (n *mysqlNode) remove() (err error) {
	if n.server != nil {
		err = n.server.Remove()
	}
	return errors.Join(err, os.RemoveAll(n.dir))
}

// mysqlDSN makes a database on the scenario's server, and returns gorm's usual DSN for it.
func (s *site) mysqlDSN(ctx context.Context, delay time.Duration) (dsn string, err error) {
	if !s.usesMariaDB() {
		if s.o.mysql, err = s.o.mysqlNode.address(ctx); err != nil {
			return "", err
		}
	}
	if dsn, err = s.mysql(ctx); err != nil {
		return "", err
	}
	cfg, err := mysqldriver.ParseDSN(dsn)
	if err != nil {
		return "", err
	}
	cfg.InterpolateParams = false // the DSN then omits it, so mysql.Open turns it on
	cfg.ParseTime = true
	if delay > 0 {
		proxy, err := s.delayed("tcp://"+cfg.Addr, "3306", delay)
		if err != nil {
			return "", err
		}
		cfg.Addr = strings.TrimPrefix(proxy, "tcp://")
	}
	return cfg.FormatDSN(), nil
}

// mysqlStore opens a store with its tables, and runs further statements.
func (s *site) mysqlStore(ctx context.Context, delay time.Duration, cfg *gorm.Config, statements ...string) (*gormstore.Store, error) {
	dsn, err := s.mysqlDSN(ctx, delay)
	if err != nil {
		return nil, err
	}
	open := mysql.Open
	if s.sc.storage == onOwnPool || s.sc.storage == onMariaDBOwnPool {
		open = openOwnPool
	}
	store, err := open(dsn, mysql.Config{MaxConns: serviceConns, GORM: cfg})
	if err != nil {
		return nil, err
	}
	s.later(func(context.Context) error { return store.Close() })
	for _, statement := range statements {
		if err := store.DB().WithContext(ctx).Exec(statement).Error; err != nil {
			return nil, err
		}
	}
	return store, store.Migrate(ctx)
}

func openOwnPool(dsn string, cfg mysql.Config) (*gormstore.Store, error) {
	db, err := gorm.Open(gormmysql.Open(dsn), cfg.GORM)
	if err != nil {
		return nil, err
	}
	pool, err := db.DB()
	if err != nil {
		return nil, err
	}
	pool.SetMaxOpenConns(cfg.MaxConns)
	pool.SetMaxIdleConns(cfg.MaxConns)
	return gormstore.New(db, gormstore.Config{Closer: pool}), nil
}

// mysqlServiceStore is serviceStore for MySQL and MariaDB.
func (s *site) mysqlServiceStore(ctx context.Context, delay time.Duration, skipDefaultTx bool) (*gormstore.Store, error) {
	cfg := gormConfig()
	cfg.SkipDefaultTransaction = skipDefaultTx
	return s.mysqlStore(ctx, delay, cfg,
		"CREATE TABLE accounts (id BIGINT PRIMARY KEY, cents BIGINT NOT NULL)",
		"CREATE TABLE bookings (id BIGINT AUTO_INCREMENT PRIMARY KEY, account_id BIGINT NOT NULL)",
		"CREATE TABLE seen (id VARCHAR(64) PRIMARY KEY)",
		fmt.Sprintf("INSERT INTO accounts WITH RECURSIVE c(n) AS (SELECT 0 UNION ALL SELECT n + 1 FROM c WHERE n < %d) SELECT n, 0 FROM c", serviceAccounts-1))
}

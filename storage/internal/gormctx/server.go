package gormctx

import (
	"context"
	"database/sql"
	"errors"
	"fmt"

	"gorm.io/gorm"

	"github.com/capbus/gocap/internal/sqltx/tx/ctxtx"
)

// reachesSameData reports whether two pools lead to one server, or to one cluster whose members all take writes.
// Their addresses do not show that, because a server can have several.
func reachesSameData(ctx context.Context, dialect string, store, source gorm.ConnPool) (bool, error) {
	theirs, err := identityOf(ctxtx.Without(ctx), dialect, source)
	if err != nil {
		return false, err
	}
	ours, err := identityOf(ctx, dialect, store)
	return err == nil && ours == theirs, err
}

// identityQueries return rows of a name and a value. The first value that is not empty identifies the server.
func identityQueries(dialect string) []string {
	switch dialect {
	case "postgres":
		return []string{"SELECT 'start', extract(epoch FROM pg_postmaster_start_time())::text"}
	case "mysql":
		return []string{
			"SHOW GLOBAL STATUS LIKE 'wsrep_cluster_state_uuid'",
			"SHOW GLOBAL VARIABLES LIKE 'group_replication_group_name'",
			"SELECT 'server', CONCAT_WS(' ', @@hostname, @@port, @@server_id, @@datadir) LIMIT 1",
		}
	}
	return nil // the file of SQLite identifies its data
}

func identityOf(ctx context.Context, dialect string, pool gorm.ConnPool) (string, error) {
	for _, query := range identityQueries(dialect) {
		var name, value sql.NullString
		err := pool.QueryRowContext(ctx, query).Scan(&name, &value)
		if err != nil && !errors.Is(err, sql.ErrNoRows) {
			return "", fmt.Errorf("gocap: compare dbresolver's source with the store's server: %w", err)
		}
		if value.String != "" {
			return value.String, nil
		}
	}
	return "", nil
}

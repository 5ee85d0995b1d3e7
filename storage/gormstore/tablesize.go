package gormstore

import (
	"context"
	"database/sql"
	"fmt"

	"github.com/capbus/gocap/internal/bridge/builtin"
	"github.com/capbus/gocap/storage/gormstore/internal/dialect"
)

// tableSizes returns the sizes of the store's tables that exist. They include free space that new rows will
// reuse. MySQL and MariaDB report estimates, which can be a day old. For SQLite it returns one entry
// without a name for the whole database, because measuring a table would read all its pages.
func (s *Store) tableSizes(ctx context.Context) (sizes []builtin.TableSize, err error) {
	if s.err != nil {
		return nil, s.err
	}
	if err = s.ready(ctx); err == nil {
		err = s.d.TableSizes(dialect.TableNames()).Each(ctx, s.reader, func(rows *sql.Rows) error {
			var size builtin.TableSize
			err := rows.Scan(&size.Table, &size.Bytes)
			if size.Table != "" {
				size.Table = s.cfg.prefix() + size.Table
			}
			sizes = append(sizes, size)
			return err
		})
	}
	if err != nil {
		return nil, fmt.Errorf("gormstore: read the sizes of the tables: %w", err)
	}
	return sizes, nil
}

package gormstore

import (
	"context"
	"database/sql"
	"fmt"
	"regexp"
	"strings"

	"github.com/capbus/gocap/internal/bridge/builtin"
	"github.com/capbus/gocap/storage/gormstore/internal/dialect"
)

// PendingMigrations returns the migrations that are not recorded as applied. It changes
// nothing, and returns ErrSchema for the tables of an incompatible later release.
func (s *Store) PendingMigrations(ctx context.Context) ([]Migration, error) {
	list, err := s.Migrations()
	if err != nil {
		return nil, err
	}
	if list, err = s.unapplied(ctx, s.reader, list); err != nil {
		return nil, fmt.Errorf("gormstore: pending migrations: %w", err)
	}
	return list, nil
}

// createdTable matches a table's name and its first column that can be assigned to.
var createdTable = regexp.MustCompile(`(?m)^CREATE TABLE (?:IF NOT EXISTS )?(.+) \(\n(?:  seq .*\n)?  (\w+) `)

// missingGrants returns the privileges that a bus uses and the database user lacks. It
// only has statements planned, not executed. SQLite has no privileges.
func (s *Store) missingGrants(ctx context.Context) ([]builtin.Grant, error) {
	list, err := s.Migrations()
	if err != nil || s.d.Name() == "sqlite" {
		return nil, err
	}
	// MySQL denies access to a table that does not exist, and hides one without any grant.
	if s.d.Name() != "mysql" || s.seesMySQLTable(ctx, s.plain.Sagas().Table) {
		list = append(list, Migration{Up: s.plain.Sagas().Create()})
	}
	if s.d.Name() != "mysql" || s.seesMySQLTable(ctx, s.plain.Schedules().Table) {
		list = append(list, Migration{Up: s.plain.Schedules().Create()})
	}
	var missing []builtin.Grant
	for _, m := range list {
		// The migration table is only read, which Check verifies.
		up := strings.TrimSuffix(m.Up, s.plain.RecordMigration(m.Number, m.Name, m.Oldest))
		for _, match := range createdTable.FindAllStringSubmatch(up, -1) {
			denied, err := s.deniedPrivileges(ctx, match[1], match[2])
			if err != nil {
				return nil, fmt.Errorf("gormstore: check privileges on %s: %w", match[1], err)
			}
			if len(denied) > 0 {
				missing = append(missing, builtin.Grant{Table: match[1], Privileges: denied})
			}
		}
	}
	return missing, nil
}

// seesMySQLTable reports whether a table exists and the user has any privilege on it.
func (s *Store) seesMySQLTable(ctx context.Context, table string) bool {
	err := dialect.Query{Text: "SHOW COLUMNS FROM " + table}.Each(ctx, s.reader, func(*sql.Rows) error { return nil })
	return !s.d.IsDenied(err) && !s.d.IsMissingTable(err)
}

func (s *Store) deniedPrivileges(ctx context.Context, table, column string) (denied []string, err error) {
	for _, statement := range []string{
		"SELECT 1 FROM " + table,
		"INSERT INTO " + table + " (" + column + ") VALUES (NULL)",
		"UPDATE " + table + " SET " + column + " = NULL WHERE 1 = 0",
		"DELETE FROM " + table + " WHERE 1 = 0",
	} {
		err := dialect.Query{Text: "EXPLAIN " + statement}.Each(ctx, s.reader, func(*sql.Rows) error { return nil })
		if s.d.IsDenied(err) {
			privilege, _, _ := strings.Cut(statement, " ")
			denied = append(denied, privilege)
		} else if err != nil && !s.d.IsMissingTable(err) {
			return nil, err
		}
	}
	return denied, nil
}

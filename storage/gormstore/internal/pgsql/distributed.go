package pgsql

import (
	"context"
	"fmt"
	"strings"

	"github.com/capbus/gocap/internal/sqltx/database/dberror"
	"github.com/capbus/gocap/internal/sqltx/database/distsql"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore/internal/dialect"
)

const cockroachRisk = "the server is CockroachDB, which gocap does not support: " +
	"the guarantees rely on PostgreSQL's locks and sequences, and have not been tested there"

func isCockroach(product string) bool { return strings.Contains(product, "CockroachDB") }

// explainCheckError names CockroachDB as the cause if the server could not report PostgreSQL's settings.
func explainCheckError(ctx context.Context, db dialect.RowQuerier, err error) error {
	if dberror.Postgres(err) == "" {
		return err
	}
	var product string
	if db.QueryRowContext(ctx, `SELECT version()`).Scan(&product) == nil && isCockroach(product) {
		return fmt.Errorf("%s: %w", cockroachRisk, err)
	}
	return err
}

// citusRisks names the tables that an application's transaction writes, including those of trackers,
// unless they have the manual's trigger and Citus manages the table from which it deletes.
// The bits 28 of tgtype are INSERT, DELETE and UPDATE.
func (d *postgres) citusRisks(ctx context.Context, db dialect.RowQuerier) ([]storage.Risk, error) {
	t := d.Tables()
	unprotected, err := dialect.ReadAll[string](ctx, db, dialect.SQL(`SELECT c.oid::regclass::text FROM pg_catalog.pg_class c`+
		` WHERE (c.oid IN (to_regclass($1::text), to_regclass($2::text), to_regclass($3::text), to_regclass($4::text))`+
		` OR relkind = 'r' AND relname LIKE '%processed' AND EXISTS (SELECT FROM pg_catalog.pg_attribute WHERE attrelid = c.oid AND attname = 'key_hash'))`+
		` AND NOT (EXISTS (SELECT FROM pg_catalog.pg_trigger WHERE tgrelid = c.oid AND tgname = 'cap_two_phase' AND tgenabled IN ('O', 'A') AND tgtype & 28 = 28)`+
		` AND EXISTS (SELECT FROM pg_dist_partition JOIN pg_catalog.pg_class m ON m.oid = logicalrelid WHERE m.relname = 'cap_two_phase')) ORDER BY relname`,
		t.Published, t.Received, t.Sagas, t.Schedules))
	if err != nil {
		return nil, fmt.Errorf("look for the triggers that Citus needs: %w", err)
	}
	if len(unprotected) == 0 {
		return nil, nil
	}
	return []storage.Risk{{Kind: storage.RiskSchema, Text: distsql.LacksTriggers + strings.Join(unprotected, ", ")}}, nil
}

package sqlkind

import (
	"strings"
	"testing"
)

func examples() map[string]Kind {
	return map[string]Kind{
		"-- name: Get :one\nselect count(*) FROM t WHERE a IN (1) AND b = 'f(x); update';": Read,
		`/* x */ WITH a AS (SELECT "update" FROM t) SELECT * FROM a`:                       Read,
		"SELECT * FROM t FOR NO KEY UPDATE":                                                Lock,
		"SELECT * FROM t LOCK IN SHARE MODE":                                               Lock,
		"SELECT debit(1)":                                                                  Unknown,
		`SELECT "debit"(1)`:                                                                Unknown,
		"SELECT 1; TRUNCATE t":                                                             DDL,
		"WITH a AS (DELETE FROM t RETURNING 1) SELECT 1":                                   Unknown,
		"CREATE TEMPORARY TABLE t (n int)":                                                 Unknown,
		"'":                                                                                Unknown,
		" insert into t values (1)":                                                        Write,
		"truncate t":                                                                       DDL,
		"COMMIT;":                                                                          Control,
		"ROLLBACK":                                                                         Control,
		"rollback work to savepoint a":                                                     RollbackTo,
		"SAVEPOINT `a`":                                                                    Savepoint,
		`RELEASE "A";`:                                                                     Release,
	}
}

func TestKinds(t *testing.T) {
	t.Parallel()
	for query, want := range examples() {
		if got := Postgres.Of(query); got != want {
			t.Errorf("%q has kind %d, want %d", query, got, want)
		}
		if name, alone := Postgres.SavepointName(query); want >= Savepoint && (name != "A" || !alone) {
			t.Errorf("%q names %q, alone: %v", query, name, alone)
		}
	}
	if _, alone := Postgres.SavepointName("SAVEPOINT a; DELETE FROM t"); alone {
		t.Error("the second statement is not noticed")
	}
}

func TestLocksSession(t *testing.T) {
	t.Parallel()
	for query, want := range map[string]bool{
		"SELECT pg_catalog.pg_advisory_lock ($1)": true,
		"DO GET_LOCK('a', 1)":                     true,
		"SELECT pg_advisory_xact_lock(1)":         false,
		"SELECT get_lock, 'get_lock(' FROM t":     false,
	} {
		if Postgres.LocksSession(query) != want {
			t.Errorf("%q: want %v", query, want)
		}
	}
}

func FuzzLeadingCommentsKeepTheKind(f *testing.F) {
	for query := range examples() {
		f.Add(query)
	}
	f.Fuzz(func(t *testing.T, query string) {
		if Postgres.Of(query) != Postgres.Of("-- DELETE\n /* COMMIT */"+query) {
			t.Errorf("comments change the kind of %q", query)
		}
		_, _ = Postgres.SavepointName(query)
	})
}

func TestBuiltInFunctionsAreReads(t *testing.T) {
	t.Parallel()
	for query, want := range map[string]Kind{
		"SELECT abs(1), json_agg(json_build_object('a', 1)), pg_catalog.date_trunc('day', now())": Read,
		"SELECT 1::numeric(10, 2), CAST(1 AS char(3)), substring('a' FROM 1 FOR 2)":               Read,
		"SELECT n FROM unnest(ARRAY(SELECT 1)) AS t(n), LATERAL (SELECT 1) x":                     Read,
		"(SELECT 1) UNION (SELECT 2);":   Read,
		"SELECT billing.round(1)":        Unknown,
		"SELECT json_import('a')":        Unknown,
		"SELECT nextval('s')":            Unknown,
		"SELECT NEXT VALUE FOR s":        Unknown,
		"SELECT set_config('a', 'b', 1)": Unknown,
	} {
		if got := Postgres.Of(query); got != want {
			t.Errorf("%q has kind %d, want %d", query, got, want)
		}
	}
}

func TestSeveralStatements(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		syntax Syntax
		query  string
		want   Kind
	}{
		{Postgres, "INSERT INTO t VALUES (1); COMMIT", Control},
		{Postgres, `INSERT INTO t VALUES ('C:\', $1); end;`, Control},
		{Postgres, "DO $$ BEGIN PERFORM 1; END $$; COMMIT", Control},
		{Postgres, "INSERT INTO t VALUES (1);; INSERT INTO t VALUES ('it''s; COMMIT');", Write},
		{Postgres, `INSERT INTO t VALUES (E'it''s \'; COMMIT') /* /* */ ; COMMIT */`, Write},
		{Postgres, "DO $$ BEGIN PERFORM 1; END $$", Unknown},
		{Postgres, "DO $a$ BEGIN PERFORM $$; COMMIT$$; END; $a$; SELECT 1", Unknown},
		{Postgres, "CREATE OR REPLACE FUNCTION f() RETURNS int BEGIN ATOMIC SELECT 1; END", DDL},
		{MySQL, `INSERT INTO t VALUES ('it\'s; COMMIT', "\"; COMMIT") # ; COMMIT`, Write},
		{MySQL, `INSERT INTO t VALUES ('it\'s', 1--1); COMMIT`, Control},
		{MySQL, "DELETE FROM t; TRUNCATE t", DDL},
		{MySQL, "IF 1 THEN DELETE FROM t; END IF", Unknown},
		{SQLite, "CREATE TEMP TRIGGER a AFTER INSERT ON t BEGIN DELETE FROM u; SELECT CASE 1 WHEN 1 THEN 2 END; END;", DDL},
		{SQLite, "CREATE TRIGGER a AFTER INSERT ON t BEGIN DELETE FROM u; END; END", Control},
		{SQLite, "DELETE FROM [a; COMMIT]", Write},
	} {
		if got := c.syntax.Of(c.query); got != c.want {
			t.Errorf("%q has kind %d, want %d", c.query, got, c.want)
		}
	}
}

func FuzzCommitAfterQuotedText(f *testing.F) {
	f.Add(`it's \'; COMMIT -- $$ /*`)
	f.Fuzz(func(t *testing.T, text string) {
		standard := "'" + strings.ReplaceAll(text, "'", "''") + "'"
		escaped := "'" + strings.NewReplacer(`\`, `\\`, "'", `\'`).Replace(text) + "'"
		for syntax, literals := range map[Syntax]string{Postgres: standard + ", E" + escaped, MySQL: escaped, SQLite: standard} {
			insert := "INSERT INTO t VALUES (" + literals + ")"
			if syntax.Of(insert) != Write || syntax.Of(insert+"; COMMIT") != Control {
				t.Errorf("syntax %d misreads %s", syntax, insert)
			}
			_ = syntax.Of(text)
			_, _ = syntax.Targets(text)
			_ = syntax.Names(text, nil)
		}
	})
}

func TestTargets(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		syntax               Syntax
		query                string
		written, overwritten string
	}{
		{Postgres, "INSERT INTO t VALUES ('UPDATE') ON CONFLICT DO NOTHING;", "T", ""},
		{Postgres, `INSERT INTO "shop"."t" VALUES (1) ON CONFLICT (n) DO UPDATE SET n = 2`, "T", "T"},
		{Postgres, "UPDATE ONLY t SET n = 1", "T", "T"},
		{Postgres, "DELETE FROM shop.t", "T", "T"},
		{Postgres, "MERGE INTO t USING u ON true WHEN MATCHED THEN DELETE", "T", "T"},
		{Postgres, "INSERT INTO t VALUES (1); DELETE FROM u", "T U", "U"},
		{MySQL, "INSERT INTO `t` VALUES (1) ON DUPLICATE KEY UPDATE n = 2", "T", "T"},
		{MySQL, "UPDATE LOW_PRIORITY IGNORE t SET n = 1", "T", "T"},
		{MySQL, "REPLACE INTO t VALUES (1)", "T", "T"},
		{SQLite, "INSERT OR REPLACE INTO [t] VALUES (1)", "T", "T"},
	} {
		written, overwritten := c.syntax.Targets(c.query)
		if strings.Join(written, " ") != c.written || strings.Join(overwritten, " ") != c.overwritten {
			t.Errorf("%q: got %q and %q, want %q and %q", c.query, written, overwritten, c.written, c.overwritten)
		}
	}
}

func TestNames(t *testing.T) {
	t.Parallel()
	for query, want := range map[string]bool{
		`SELECT * FROM shop."orders"`:                  true,
		"SELECT (SELECT count(*) FROM Orders) FROM t":  true,
		"SELECT * FROM orders_archive -- not orders":   false,
		"SELECT * FROM settings WHERE name = 'orders'": false,
	} {
		if Postgres.Names(query, map[string]bool{"ORDERS": true}) != want {
			t.Errorf("%q: want %t", query, want)
		}
	}
}

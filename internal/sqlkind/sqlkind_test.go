package sqlkind

import "testing"

func examples() map[string]Kind {
	return map[string]Kind{
		"-- name: Get :one\nselect count(*) FROM t WHERE a IN (1) AND b = 'f(x); update';": Read,
		`/* x */ WITH a AS (SELECT "update" FROM t) SELECT * FROM a`:                       Read,
		"SELECT * FROM t FOR NO KEY UPDATE":                                                Lock,
		"SELECT * FROM t LOCK IN SHARE MODE":                                               Lock,
		"SELECT debit(1)":                                                                  Unknown,
		`SELECT "debit"(1)`:                                                                Unknown,
		"SELECT 1; TRUNCATE t":                                                             Unknown,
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
		if got := Of(query); got != want {
			t.Errorf("%q has kind %d, want %d", query, got, want)
		}
		if name, alone := SavepointName(query); want >= Savepoint && (name != "A" || !alone) {
			t.Errorf("%q names %q, alone: %v", query, name, alone)
		}
	}
	if _, alone := SavepointName("SAVEPOINT a; DELETE FROM t"); alone {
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
		if LocksSession(query) != want {
			t.Errorf("%q: want %v", query, want)
		}
	}
}

func FuzzLeadingCommentsKeepTheKind(f *testing.F) {
	for query := range examples() {
		f.Add(query)
	}
	f.Fuzz(func(t *testing.T, query string) {
		if Of(query) != Of("-- DELETE\n /* COMMIT */"+query) {
			t.Errorf("comments change the kind of %q", query)
		}
		_, _ = SavepointName(query)
	})
}

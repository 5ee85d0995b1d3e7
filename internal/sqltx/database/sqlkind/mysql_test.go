package sqlkind

import "testing"

func TestStatementsThatOnlyResembleDDL(t *testing.T) {
	t.Parallel()
	for query, want := range map[string]Kind{
		"DROP PREPARE s": Unknown, "analyze format=json select 1": Unknown, "ANALYZE UPDATE t SET n = 1": Unknown,
		"DROP TABLE prepare": DDL, "ANALYZE TABLE t": DDL, "ANALYZE NO_WRITE_TO_BINLOG TABLE t": DDL, "DROP PREPARE s; DROP TABLE t": DDL,
	} {
		if got := MySQL.Of(query); got != want {
			t.Errorf("%q has kind %d, want %d", query, got, want)
		}
	}
}

func TestBackslashHidesAStatementOnlyIfSomeModeCanRunIt(t *testing.T) {
	t.Parallel()
	for query, keeps := range map[string]bool{
		`UPDATE t SET s = 'a\\b; c\n'`:                       true,
		`UPDATE t SET s = 'it\'s; so'`:                       true,
		`UPDATE t SET s = 'say \'a; b\'', n = 1`:             true,
		`UPDATE t SET s = '{\"a\": \"x; y\"}'`:               true,
		`UPDATE t SET s = "a\"; b"`:                          true,
		`UPDATE t SET s = 'a\'; COMMIT; -- '`:                false,
		`UPDATE t SET s = 'a\'; COMMIT; SELECT '`:            false,
		`UPDATE t SET s = 'a\'; CALL p(\N); -- '`:            false,
		`UPDATE t SET s = 'a\'; /*! COMMIT */ -- '`:          false,
		`UPDATE t SET s = 'it\'s', "a\" = 1; COMMIT; -- ' "`: false,
		`UPDATE t SET s = 'a\\'; COMMIT`:                     false,
	} {
		if got := KeepsMySQLTx(query); got != keeps {
			t.Errorf("%s keeps the transaction: %t", query, got)
		}
	}
}

func TestReturnsData(t *testing.T) {
	t.Parallel()
	for query, want := range map[string]bool{
		"SELECT id FROM t WHERE n = ?":                 true,
		"CALL p(?)":                                    true,
		"INSERT INTO t VALUES (?, 'RETURNING x')":      false,
		"INSERT INTO t VALUES (?) RETURNING `id`":      false,
		"INSERT INTO t VALUES (?) RETURNING order_id;": false,
		"INSERT INTO t VALUES (?) RETURNING `id`, lng": true,
		"INSERT INTO t VALUES (?) RETURNING centroid":  true,
		"DELETE FROM t WHERE n = ? RETURNING *":        true,
	} {
		if got := ReturnsData(query); got != want {
			t.Errorf("%s returns data: %t", query, got)
		}
	}
}

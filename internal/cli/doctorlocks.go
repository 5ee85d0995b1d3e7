package cli

import (
	"context"
	"fmt"
	"time"

	"github.com/capbus/gocap/internal/sqltx/database/dberror"
)

// idleTransactionAge is how long a session may be idle in a transaction before doctor reports it.
const idleTransactionAge = time.Minute

// idleSession is a session that has locks and waits for its client. Its statements are
// never read, because they can contain data or credentials.
type idleSession struct {
	id           int64
	user, client string
	idle         time.Duration
	blocks       bool // another session is waiting for one of its locks
	ambiguous    bool // the server does not tell it from others that may have that lock
	inStatement  bool // it waits in the middle of a statement, whose age is idle
}

// checkLocks finds the locks that a vanished or frozen client has left behind.
func (d doctor) checkLocks(ctx context.Context) ([]finding, error) {
	store, isSQL := d.db.store.(sqlStore)
	age := min(idleTransactionAge, d.stuckAfter)
	switch {
	case isSQL && store.name() == "postgres":
		return store.checkPostgresLocks(ctx, age)
	case isSQL && store.name() == "mysql":
		return store.checkMySQLLocks(ctx, age)
	}
	return []finding{{Status: severityOK, Detail: "does not apply to " + d.db.store.name()}}, nil
}

// postgresIdleSessions includes aborted transactions, which keep the locks that they took before a savepoint.
// A transaction that has locked a row has a backend_xid. An active session counts while it waits for its client, as in a
// stalled COPY. The server shows only when its statement began.
const postgresIdleSessions = `SELECT pid, coalesce(usename, ''), coalesce(host(client_addr), 'a Unix socket'), seconds, blocks, false, state = 'active' FROM (
	SELECT *, extract(epoch FROM clock_timestamp() - state_change)::bigint AS seconds,
		pid IN (SELECT unnest(pg_blocking_pids(l.pid)) FROM pg_catalog.pg_locks l WHERE NOT granted) AS blocks
	FROM pg_catalog.pg_stat_activity WHERE datname = current_database()
		AND (state LIKE 'idle in transaction%' OR state = 'active' AND wait_event IN ('ClientRead', 'ClientWrite'))
) AS idle WHERE blocks OR backend_xid IS NOT NULL ORDER BY pid`

func (s sqlStore) checkPostgresLocks(ctx context.Context, age time.Duration) ([]finding, error) {
	const insufficientPrivilege = "42501"
	var seesAllRoles, tracksStates bool
	sessions, err := s.idleSessions(ctx, postgresIdleSessions)
	if err == nil {
		err = s.DB().ConnPool.QueryRowContext(ctx, "SELECT pg_has_role('pg_read_all_stats', 'USAGE'), current_setting('track_activities')::bool").
			Scan(&seesAllRoles, &tracksStates)
	}
	switch state := dberror.Postgres(err); {
	case state == insufficientPrivilege:
		return []finding{locksDenied("idle transactions", "pg_read_all_stats and access to pg_stat_activity and pg_locks")}, nil
	case state != "":
		return []finding{locksUnknown(err)}, nil
	case err != nil:
		return nil, err
	case !tracksStates:
		return []finding{{Status: severityInfo, Detail: "the server does not show its idle transactions, because track_activities is off"}}, nil
	}
	findings := lockFindings(sessions, age, "SELECT pg_terminate_backend(%d);")
	if !seesAllRoles {
		findings = append(findings, locksDenied("the idle transactions of other roles", "pg_read_all_stats"))
	}
	return findings, nil
}

// mysqlClientWaits are the states of a statement that waits for its client, in MariaDB and in MySQL.
const mysqlClientWaits = `'Writing to net', 'Reading from net', 'Reading file', 'Sending to client', 'Receiving from client'`

// mysqlIdleSessions takes a query for pairs of a waiting and a blocking transaction. A server can have the
// databases of other services, so the session, or one that waits for it, must be using this service's.
// MariaDB gives the id 0 to all transactions that have only shared locks, so a wait for one counts only if it is this service's.
func mysqlIdleSessions(waits string) string {
	return `WITH session AS (
		SELECT t.trx_id, t.trx_state, t.trx_lock_structs, p.id, p.user, p.host, p.command, p.state, p.time, DATABASE() IS NULL OR p.db IN (DATABASE(), ?) AS ours
		FROM information_schema.innodb_trx t JOIN information_schema.processlist p ON p.id = t.trx_mysql_thread_id
	), waits (waiting, blocking) AS (` + waits + `)
	SELECT s.id, s.user, s.host, s.time, count(CASE WHEN s.trx_id <> 0 OR waiter.ours THEN waits.blocking END) > 0, s.trx_id = 0, s.command <> 'Sleep'
	FROM session s LEFT JOIN waits ON waits.blocking = s.trx_id
		LEFT JOIN session waiter ON waiter.trx_id = waits.waiting AND waiter.trx_state = 'LOCK WAIT'
	WHERE (s.command = 'Sleep' OR s.state IN (` + mysqlClientWaits + `))
		AND s.trx_lock_structs > 0 AND (s.ours OR waiter.ours AND s.trx_id <> 0)
	GROUP BY s.trx_id, s.id, s.user, s.host, s.time, s.command ORDER BY s.id`
}

func (s sqlStore) checkMySQLLocks(ctx context.Context, age time.Duration) ([]finding, error) {
	const (
		mariaDBWaits = "SELECT requesting_trx_id, blocking_trx_id FROM information_schema.innodb_lock_waits"
		mysqlWaits   = "SELECT requesting_engine_transaction_id, blocking_engine_transaction_id FROM performance_schema.data_lock_waits"

		unknownTable    = 1109
		tableDenied     = 1142
		privilegeNeeded = 1227
	)
	privileges := "PROCESS"
	showsWaits := true
	sessions, err := s.idleSessions(ctx, mysqlIdleSessions(mariaDBWaits), s.schema)
	if number, _, _ := dberror.MySQL(err); number == unknownTable {
		privileges = "PROCESS, and SELECT on performance_schema.data_lock_waits"
		sessions, err = s.idleSessions(ctx, mysqlIdleSessions(mysqlWaits), s.schema)
		if err == nil {
			err = s.DB().ConnPool.QueryRowContext(ctx, "SELECT @@performance_schema").Scan(&showsWaits)
		}
	}
	switch number, _, fromServer := dberror.MySQL(err); {
	case number == privilegeNeeded, number == tableDenied:
		return []finding{locksDenied("idle transactions", privileges)}, nil
	case fromServer:
		return []finding{locksUnknown(err)}, nil
	case err != nil:
		return nil, err
	case !showsWaits:
		return []finding{{
			Status: severityInfo,
			Detail: "the server does not show which sessions block others, because performance_schema is off",
			Remedy: "If messages keep timing out, look for old transactions in information_schema.innodb_trx, and KILL their trx_mysql_thread_id.",
		}}, nil
	}
	return lockFindings(sessions, age, "KILL %d;"), nil
}

func (s sqlStore) idleSessions(ctx context.Context, query string, args ...any) ([]idleSession, error) {
	rows, err := s.DB().ConnPool.QueryContext(ctx, query, args...)
	if err != nil {
		return nil, err
	}
	defer rows.Close()
	var sessions []idleSession
	for rows.Next() {
		var session idleSession
		var seconds int64
		if err := rows.Scan(&session.id, &session.user, &session.client, &seconds, &session.blocks, &session.ambiguous, &session.inStatement); err != nil {
			return nil, err
		}
		session.idle = time.Duration(seconds) * time.Second
		sessions = append(sessions, session)
	}
	return sessions, rows.Err()
}

// lockFindings lists the sessions that are older than age and block others. It counts the other old
// ones, because nothing waits for a lock between two attempts of a message. endFormat takes a session's id.
func lockFindings(sessions []idleSession, age time.Duration, endFormat string) (findings []finding) {
	notBlocking := 0
	for _, s := range sessions {
		if s.idle <= age || s.inStatement && !s.blocks {
			continue
		}
		if !s.blocks {
			notBlocking++
			continue
		}
		effect := "blocks others"
		if s.ambiguous {
			effect = "may block others; the server does not say which holder of shared locks does"
		}
		state := "has been idle in a transaction for"
		if s.inStatement {
			state = "waits for its client in a statement that has run for"
		}
		findings = append(findings, problem(
			fmt.Sprintf("session %d of %s from %s %s %s and %s", s.id, s.user, s.client, state, s.idle, effect),
			"If its client is gone or frozen, roll it back with: "+fmt.Sprintf(endFormat, s.id)))
	}
	if notBlocking > 0 {
		findings = append(findings, finding{
			Status: severityInfo,
			Detail: fmt.Sprintf("nothing is waiting now for the locks of %s idle in a transaction for over %s", plural(notBlocking, "session"), age),
			Remedy: "If messages keep timing out, run 'gocap doctor' again during one of their attempts.",
		})
	}
	return findings
}

// locksDenied only informs, because a service's user does not need these privileges.
func locksDenied(hidden, privileges string) finding {
	return finding{
		Status: severityInfo,
		Detail: "this user lacks the privilege to see " + hidden + ", which can block handlers",
		Remedy: "The service does not need it. If messages keep timing out, run 'gocap doctor' as a user with " + privileges + ".",
	}
}

// locksUnknown is for a server that speaks the protocol but has other system tables, as distributed databases do.
func locksUnknown(err error) finding {
	return finding{Status: severityInfo, Detail: "the server does not show its idle transactions: " + err.Error()}
}

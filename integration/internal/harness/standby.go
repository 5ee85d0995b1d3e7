package harness

import (
	"fmt"
	"net"
	"strings"
	"testing"

	"gorm.io/gorm"

	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
)

// Replicated is a PostgreSQL primary with a synchronous standby, whose replication can stall.
type Replicated struct {
	Primary, Standby *testenv.Server
	// DSN leads to whichever of the two accepts writes.
	DSN string

	stream *testenv.Hole
	admin  *gorm.DB // on the primary
}

// StartReplicated starts both servers, and waits until the standby is synchronous.
func StartReplicated(tb testing.TB) *Replicated {
	tb.Helper()
	r := &Replicated{Primary: testenv.StartPostgres(tb, "synchronous_commit=on", "fsync=off", "track_activity_query_size=8192")}
	r.Standby = testenv.StartPostgresStandby(tb, r.Primary)
	r.stream = testenv.NewHole(tb, r.Primary.Addr)
	r.admin = OpenStore(tb, "postgres", r.Primary.DSN, 1).DB()
	r.DSN = strings.Replace(r.Primary.DSN, r.Primary.Addr, r.Primary.Addr+","+r.Standby.Addr, 1) + "&target_session_attrs=read-write"

	host, port, err := net.SplitHostPort(r.stream.Addr)
	Must(tb, err)
	ExecPostgres(tb, r.Standby.DSN, fmt.Sprintf("ALTER SYSTEM SET primary_conninfo = 'host=%s port=%s user=postgres application_name=proxied'", host, port))
	ExecPostgres(tb, r.Standby.DSN, "SELECT pg_reload_conf()")
	r.SetSynchronous(tb, true)
	return r
}

// SetSynchronous changes synchronous_standby_names at run time, as a failover manager does.
func (r *Replicated) SetSynchronous(tb testing.TB, on bool) {
	tb.Helper()
	names, state := "", "async"
	if on {
		names = "proxied"
		state = "sync"
	}
	Must(tb, r.admin.Exec("ALTER SYSTEM SET synchronous_standby_names = '"+names+"'").Error)
	Must(tb, r.admin.Exec("SELECT pg_reload_conf()").Error)
	testwait.Eventually(tb, "the standby is "+state, func() bool {
		return Int(tb, r.admin, "SELECT count(*) FROM pg_stat_replication WHERE application_name = 'proxied' AND sync_state = ?", state) == 1
	})
	if !on {
		return
	}
	// Commits wait only after the checkpointer has read the setting, which it does before its next checkpoint.
	Must(tb, r.admin.Exec("CHECKPOINT").Error)
}

// Stall holds back the replication stream. No connection is closed.
func (r *Replicated) Stall() { r.stream.Swallow() }

// Waiting returns the process ids of the sessions whose commit waits for the standby, in a statement that is LIKE the pattern.
func (r *Replicated) Waiting(tb testing.TB, pattern string) []string {
	tb.Helper()
	return Strings(tb, r.admin, "SELECT pid::text FROM pg_stat_activity WHERE wait_event = 'SyncRep' AND query ILIKE ?", pattern)
}

// Cut ends a session that Waiting has returned. As after a timeout, its client gets an error, and other sessions see its commit.
func (r *Replicated) Cut(tb testing.TB, pid string) {
	tb.Helper()
	Must(tb, r.admin.Exec("SELECT pg_terminate_backend(?::text::int)", pid).Error)
	testwait.Eventually(tb, "the session has ended", func() bool {
		return Int(tb, r.admin, "SELECT count(*) FROM pg_stat_activity WHERE pid::text = ?", pid) == 0
	})
}

// CutAllExcept cuts all sessions that wait for the standby. If their statement is LIKE the pattern, it succeeds instead.
func (r *Replicated) CutAllExcept(tb testing.TB, pattern string) {
	tb.Helper()
	Must(tb, r.admin.Exec("SELECT CASE WHEN query LIKE ? THEN pg_cancel_backend(pid) ELSE pg_terminate_backend(pid) END "+
		"FROM pg_stat_activity WHERE wait_event = 'SyncRep'", pattern).Error)
}

// FailOver kills the primary and promotes the standby, which never gets what Stall has held back.
func (r *Replicated) FailOver(tb testing.TB) {
	tb.Helper()
	Must(tb, r.Primary.Kill())
	ExecPostgres(tb, r.Standby.DSN, "SELECT pg_promote()")
}

package drivers

import (
	"context"
	"database/sql"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/capbus/gocap/internal/sqltx/database/pgidle"
	"github.com/capbus/gocap/storage"
)

// delayingPool calls before ahead of a statement that acquires queue locks.
type delayingPool struct {
	*sql.DB

	before func()
}

func (p *delayingPool) ExecContext(ctx context.Context, query string, args ...any) (sql.Result, error) {
	if strings.HasPrefix(query, "INSERT") && strings.Contains(query, "cap_lock") {
		p.before()
	}
	return p.DB.ExecContext(ctx, query, args...)
}

func TestALockRequestThatArrivesAfterLeaveTakesNoLock(t *testing.T) {
	t.Parallel()
	each(t, func(t *testing.T, d driver) {
		t.Helper()
		s := d.site(t)
		pool := &delayingPool{DB: s.db}
		m := join(t, d.store(t, pool), storage.Outbox)
		pool.before = func() { must(t, m.Leave(t.Context())) }
		_, err := m.TakeOver(t.Context(), storage.Query{Lanes: []storage.Lane{{Limit: 1}}, Locked: true})
		if !errors.Is(err, storage.ErrLost) { // it goes on to the unowned rows, which need no lock
			t.Errorf("a member that has left got the error %v", err)
		}
		s.wantRows(t, "cap_instances WHERE ended_at IS NULL", 0)
		s.wantRows(t, "cap_lock WHERE holder <> 0", 0)
	}, pgxDriver, libpq, goMySQL)
}

func TestPurgeDeletesOnlyInstancesThatEndedLongAgo(t *testing.T) {
	t.Parallel()
	each(t, func(t *testing.T, d driver) {
		t.Helper()
		s := d.site(t)
		old, recent, live := join(t, s, storage.Outbox), join(t, s, storage.Outbox), join(t, s, storage.Outbox)
		must(t, recent.Leave(t.Context()))
		exec(t, s.db, fmt.Sprintf("UPDATE cap_instances SET ended_at = %s WHERE number = %d", d.epoch(), old.Number()))
		_, err := s.Purge(t.Context(), storage.Purge{Box: storage.Outbox, Version: "v1", Limit: 1})
		must(t, err)
		s.wantRows(t, "cap_instances", 2)
		s.wantRows(t, fmt.Sprintf("cap_instances WHERE number IN (%d, %d)", recent.Number(), live.Number()), 2)
	}, pgxDriver, libpq, goMySQL)
}

func TestTheIdleLimitNeverExtendsThatOfTheSession(t *testing.T) {
	t.Parallel()
	db := pgxDriver.pool(t, pgxDriver.database(t))
	for before, want := range map[string]string{"0": "3600001ms", "10min": "10min", "2h": "3600001ms"} {
		tx := begin(t, db)
		_, err := tx.Exec("SET LOCAL idle_in_transaction_session_timeout = '" + before + "'")
		must(t, err)
		_, err = tx.Exec(pgidle.Limit("$1::text"), pgidle.Value(time.Hour))
		must(t, err)
		var got string
		must(t, tx.QueryRow("SHOW idle_in_transaction_session_timeout").Scan(&got))
		must(t, tx.Rollback())
		if got != want {
			t.Errorf("a limit of %s became %s, want %s", before, got, want)
		}
	}
}

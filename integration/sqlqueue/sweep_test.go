package sqlqueue_test

import (
	"bytes"
	"database/sql"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/transport/sqlqueue"
)

// maxAge is longer than any stall of the machine: tests backdate their messages.
const maxAge = 12 * time.Second

// TestOldMessagesAreDeleted: a group without a receiver keeps no message for longer
// than MaxAge, and the log says so. Younger ones stay.
func TestOldMessagesAreDeleted(t *testing.T) {
	t.Parallel()
	inEachSchema(t, func(t *testing.T, k kind, dsn string) {
		t.Helper()
		var log safeBuffer
		tr := open(t, sqlqueue.Config{DSN: dsn, MaxAge: maxAge, Logger: slog.New(slog.NewTextHandler(&log, nil))})
		declare(t, tr, "served", "deserted")
		in := receive(t, tr, source("served", 100))
		send(t, tr, messages("old", "a.b", 50)...)
		in.ids(50)
		run(t, dsn, k.aged())
		sent := time.Now()
		send(t, tr, messages("young", "a.b", 20)...)
		in.ids(20)
		d := db(t, dsn)
		dwindles(t, "the old ones are gone", func() int { return max(0, count(t, d, "cap_queue_messages")-20) })
		if n := count(t, d, "cap_queue_deliveries"); n < 20 && time.Since(sent) < maxAge {
			t.Errorf("%d of 20 young messages are left to the other group", n)
		}
		run(t, dsn, k.aged())
		gone(t, d)
		testwait.Eventually(t, "the log says so", func() bool {
			logged := log.String()
			return strings.Contains(logged, "MaxAge") && strings.Contains(logged, "count=")
		})
	})
}

// TestLeftoversAreDeleted, of a group that was dropped, and of a receiver that was
// killed between its two polls, long before they are too old.
func TestLeftoversAreDeleted(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	inEachSchema(t, func(t *testing.T, _ kind, dsn string) {
		t.Helper()
		tr := open(t, sqlqueue.Config{DSN: dsn, MaxAge: 40 * time.Second})
		declare(t, tr, "g", "dropped", "kept")
		send(t, tr, messages("m", "a.b", 2500)...)
		d := db(t, dsn)
		run(t, dsn, `DELETE FROM cap_queue_deliveries WHERE seq <= 2000`) // as killed ones would leave them
		must(t, tr.DropGroup(t.Context(), "dropped"))
		in := receive(t, tr, source("g", 100))
		in.ids(500)
		testwait.Eventually(t, "only what the last group has to get is there", func() bool {
			return count(t, d, "cap_queue_deliveries") == 1000 && count(t, d, "cap_queue_messages") == 500
		})
		kept := receive(t, tr, source("kept", 100))
		kept.ids(500)
		gone(t, d)
	})
}

type safeBuffer struct {
	mu sync.Mutex
	b  bytes.Buffer
}

func (s *safeBuffer) Write(p []byte) (int, error) {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.b.Write(p)
}

func (s *safeBuffer) String() string {
	s.mu.Lock()
	defer s.mu.Unlock()
	return s.b.String()
}

// A sweep that is held up, here by a foreign transaction, costs no receiver its lease.
func TestBlockedSweepCostsNoLease(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	onEach(t, func(t *testing.T, k kind) {
		t.Helper()
		dsn := k.newDatabase(t)
		tr := open(t, sqlqueue.Config{DSN: dsn, MaxAge: maxAge, Lease: lease, RequestTimeout: wait})
		declare(t, tr, "served", "deserted")
		send(t, tr, newMessage("1", "a.b"))
		d := db(t, dsn)
		tx, err := d.BeginTx(t.Context(), &sql.TxOptions{Isolation: sql.LevelReadCommitted})
		must(t, err)
		defer tx.Rollback()
		// By a constant: a join locks rows of the other group, too, as the optimizer likes.
		deserted := number(t, d, `SELECT id FROM cap_queue_groups WHERE name = 'deserted'`)
		_, err = tx.ExecContext(t.Context(), fmt.Sprintf(`SELECT seq FROM cap_queue_deliveries WHERE group_id = %d FOR UPDATE`, deserted))
		must(t, err)
		in := receive(t, tr, source("served", 1))
		in.ids(1)
		run(t, dsn, k.aged())
		testwait.Eventually(t, "a sweep waits for the transaction", func() bool { return number(t, d, k.waiting) > 0 })
		time.Sleep(lease) // an unrenewed lease expires
		send(t, tr, newMessage("2", "a.b"))
		in.ids(1)
		in.neverLost()
		must(t, tx.Rollback())
		run(t, dsn, k.aged())
		gone(t, d)
	})
}

// TestManyOldMessages are deleted by one sweep, so that they are bounded by MaxAge
// however fast they come.
func TestManyOldMessages(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	inEachSchema(t, func(t *testing.T, k kind, dsn string) {
		t.Helper()
		const n = 25_000
		var log safeBuffer
		tr := open(t, sqlqueue.Config{DSN: dsn, MaxAge: maxAge, Logger: slog.New(slog.NewTextHandler(&log, nil))})
		declare(t, tr, "deserted")
		for i := range n / 500 {
			send(t, tr, messages(fmt.Sprint(i, "."), "a.b", 500)...)
		}
		run(t, dsn, k.aged())
		receive(t, tr, source("served", 1))
		gone(t, db(t, dsn))
		testwait.Eventually(t, "the log says how many are deleted", func() bool { return strings.Contains(log.String(), "count=") })
		if logged := log.String(); !strings.Contains(logged, "count=25000") {
			t.Errorf("the log says %q", logged)
		}
	})
}

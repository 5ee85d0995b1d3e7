package sqlite_test

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"gorm.io/gorm"

	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/internal/sqltest"
)

// TestCancelledContextRunsNoStatement, and leaves the transaction usable.
func TestCancelledContextRunsNoStatement(t *testing.T) {
	t.Parallel()
	s := newStore(t)
	must(t, s.DB().Transaction(func(tx *gorm.DB) error {
		w := sqltest.Bind(t, s, tx)
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		if err := w.Append(ctx, sqltest.Outgoing(0)); !errors.Is(err, context.Canceled) {
			t.Error(err)
		}
		return w.Append(t.Context(), sqltest.Outgoing(0))
	}))
	if n := sqltest.Count(t, s, "SELECT count(*) FROM cap_published"); n != 1 {
		t.Errorf("%d rows", n)
	}
}

// endless runs until it is interrupted; SQLite then ends the whole transaction,
// and database/sql does not know.
const endless = `INSERT INTO x WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n) SELECT i FROM n`

// interrupt returns when SQLite has ended the transaction: a context that ends
// before the statement has begun interrupts nothing.
func interrupt(t *testing.T, tx *gorm.DB) {
	t.Helper()
	for {
		ctx, cancel := context.WithTimeout(t.Context(), 20*time.Millisecond)
		err := tx.WithContext(ctx).Exec(endless).Error
		cancel()
		if !errors.Is(err, context.DeadlineExceeded) {
			t.Fatal(err)
		}
		if tx.Exec("SELECT 1").Error != nil { // our connections detect it
			return
		}
	}
}

// TestNoRowInATransactionThatSQLiteHasRolledBack: it would be committed at once,
// by itself, and the message sent although the transaction failed.
func TestNoRowInATransactionThatSQLiteHasRolledBack(t *testing.T) {
	t.Parallel()
	s := newStore(t)
	must(t, s.DB().Exec("CREATE TABLE x (a)").Error)
	tx := s.DB().Begin()
	must(t, tx.Error)
	w := sqltest.Bind(t, s, tx)
	must(t, w.Append(t.Context(), sqltest.Outgoing(0)))
	interrupt(t, tx)
	if err := w.Append(t.Context(), sqltest.Outgoing(0)); !errors.Is(err, storage.ErrTxDone) {
		t.Errorf("append: %v", err)
	}
	tx.Rollback()
	if n := sqltest.Count(t, s, "SELECT count(*) FROM cap_published"); n != 0 {
		t.Errorf("%d rows of a transaction that was rolled back", n)
	}
	sqltest.Publish(t, s, sqltest.Outgoing(0))
}

func TestHandlersTransactionThatSQLiteHasRolledBackIsNotSettled(t *testing.T) {
	t.Parallel()
	s := newStore(t)
	must(t, s.DB().Exec("CREATE TABLE x (a)").Error)
	m := sqltest.Join(t, s, storage.Inbox)
	in := sqltest.Incoming("1")
	_, err := m.Accept(t.Context(), in)
	must(t, err)
	for name, end := range map[string]func(tx *gorm.DB){
		"interrupted": func(tx *gorm.DB) { interrupt(t, tx) },
		"committed":   func(tx *gorm.DB) { tx.Commit() },
		"rolled back": func(tx *gorm.DB) { must(t, tx.Rollback().Error) },
		"by hand":     func(tx *gorm.DB) { tx.Exec("COMMIT; BEGIN") },
	} {
		tx, err := s.Begin(t.Context())
		must(t, err)
		end(tx.Value().(*gorm.DB))
		err = tx.Settle(t.Context(), m, storage.Outcome{ID: in.ID, Kind: storage.Succeed, After: time.Hour})
		if !errors.Is(err, storage.ErrTxDone) {
			t.Errorf("%s: %v", name, err)
		}
		must(t, tx.Rollback())
	}
	if got := sqltest.Due(t, m, sqltest.InboxQuery(5)); len(got) != 1 {
		t.Errorf("%d rows are due", len(got))
	}
	tx, err := s.Begin(t.Context())
	must(t, err)
	must(t, tx.Settle(t.Context(), m, storage.Outcome{ID: in.ID, Kind: storage.Succeed, After: time.Hour}))
	must(t, tx.Commit())
}

// TestTextsStayAsTheyAre: the driver takes some texts for dates.
func TestTextsStayAsTheyAre(t *testing.T) {
	t.Parallel()
	s := newStore(t)
	out, in := sqltest.Join(t, s, storage.Outbox), sqltest.Join(t, s, storage.Inbox)
	for _, text := range []string{"2024-01-02", "2024-01-02 03:04:05", "2024-01-02T03:04:05Z", "03:04", "a\x00b", "\xff\xfe", "Ünï", " x "} {
		msg := sqltest.Outgoing(out.Number())
		msg.Topic = text
		sqltest.Publish(t, s, msg)
		got := sqltest.Due(t, out, storage.Query{IDs: []storage.ID{msg.ID}})
		if len(got) != 1 || got[0].Topic != text {
			t.Errorf("topic %q: %+v", text, got)
		}
		rec := sqltest.Incoming(text)
		rec.Topic, rec.Group, rec.Subscriber = text, text, text
		_, err := in.Accept(t.Context(), rec)
		must(t, err)
		got = sqltest.Due(t, in, storage.Query{Lanes: []storage.Lane{{Group: text, Subscriber: text, Limit: 2}}})
		if len(got) != 1 || got[0].MessageID != text || got[0].Group != text || got[0].Subscriber != text || got[0].Topic != text {
			t.Errorf("text %q: %+v", text, got)
		}
		_, err = in.Settle(t.Context(), storage.Outcome{ID: rec.ID, Kind: storage.Retry, Error: text})
		must(t, err)
		got = sqltest.Due(t, in, storage.Query{IDs: []storage.ID{rec.ID}})
		if len(got) != 1 || got[0].LastError != storage.CleanError(text) {
			t.Errorf("error %q: %+v", text, got)
		}
	}
}

// TestLongMessageIDsAreKeptAsTheirHash, and stay distinct.
func TestLongMessageIDsAreKeptAsTheirHash(t *testing.T) {
	t.Parallel()
	s := newStore(t)
	m := sqltest.Join(t, s, storage.Inbox)
	long, longer := strings.Repeat("x", 255), strings.Repeat("x", 256)
	fresh, err := m.Accept(t.Context(), sqltest.Incoming(long), sqltest.Incoming(longer), sqltest.Incoming(longer+"y"), sqltest.Incoming(longer))
	must(t, err)
	if len(fresh) != 3 {
		t.Errorf("%d inserted", len(fresh))
	}
	n := sqltest.Count(t, s, "SELECT count(*) FROM cap_received WHERE message_id LIKE 'sha256:%' AND length(message_id) = 71")
	if n != 2 {
		t.Errorf("%d hashes", n)
	}
	if fresh, err = m.Accept(t.Context(), sqltest.Incoming(longer)); err != nil || len(fresh) != 0 {
		t.Error(fresh, err)
	}
}

// TestOneBadRowDoesNotStallItsBatch: it is stored as failed, with a pending callback.
func TestOneBadRowDoesNotStallItsBatch(t *testing.T) {
	t.Parallel()
	s := newStore(t)
	must(t, s.DB().Exec(`CREATE TRIGGER refuse BEFORE INSERT ON cap_received WHEN NEW.message_id = 'bad' AND NEW.status = 0
		BEGIN SELECT RAISE(ABORT, 'refused'); END`).Error)
	must(t, s.DB().Exec(`CREATE TRIGGER text BEFORE UPDATE ON cap_received WHEN NEW.last_error = 'bad text'
		BEGIN SELECT RAISE(ABORT, 'refused'); END`).Error)
	m := sqltest.Join(t, s, storage.Inbox)
	recs := []*storage.Record{sqltest.Incoming("1"), sqltest.Incoming("2"), sqltest.Incoming("bad"), sqltest.Incoming("4"), sqltest.Incoming("5")}
	fresh, err := m.Accept(t.Context(), recs...)
	must(t, err)
	if len(fresh) != 4 {
		t.Errorf("%d inserted", len(fresh))
	}
	got := sqltest.Due(t, m, storage.Query{IDs: []storage.ID{recs[2].ID}})
	if len(got) != 1 || !got[0].Final || !strings.Contains(got[0].LastError, "refused") || string(got[0].Body) != string(recs[2].Body) {
		t.Errorf("%+v", got)
	}
	lost, err := m.Settle(t.Context(),
		storage.Outcome{ID: recs[0].ID, Kind: storage.Retry, Error: "fine"},
		storage.Outcome{ID: recs[1].ID, Kind: storage.Retry, Error: "bad text", Attempt: 1},
		storage.Outcome{ID: recs[3].ID, Kind: storage.Retry, Error: "fine"})
	if err != nil || len(lost) != 0 {
		t.Error(lost, err)
	}
	got = sqltest.Due(t, m, storage.Query{IDs: []storage.ID{recs[1].ID}})
	if len(got) != 1 || got[0].Retries != 1 || got[0].LastError != "" {
		t.Errorf("%+v", got)
	}
}

// TestIDCollisionIsNotADuplicate: to skip the record would lose a message.
func TestIDCollisionIsNotADuplicate(t *testing.T) {
	t.Parallel()
	s := newStore(t)
	m := sqltest.Join(t, s, storage.Inbox)
	a, b := sqltest.Incoming("1"), sqltest.Incoming("2")
	b.ID = a.ID
	for range 2 {
		_, err := m.Accept(t.Context(), a)
		must(t, err)
	}
	if _, err := m.Accept(t.Context(), b); err == nil {
		t.Error("a record whose id is taken was skipped")
	}
}

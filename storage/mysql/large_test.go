package mysql_test

import (
	"bytes"
	"errors"
	"strconv"
	"strings"
	"testing"
	"time"

	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/storage/internal/sqltest"
)

// largeMessage has content that needs escaping and differs from chunk to chunk.
func largeMessage(headers, body int) *storage.Record {
	const pattern = "'\x00\xff\\abcdefg"
	rec := sqltest.Incoming("large")
	rec.Headers = bytes.Repeat([]byte(pattern), headers/len(pattern))
	rec.Body = bytes.Repeat([]byte(pattern), body/len(pattern))
	return rec
}

func wantWhole(t *testing.T, from string, got []*storage.Record, want *storage.Record) {
	t.Helper()
	if len(got) != 1 || got[0].Final || !bytes.Equal(got[0].Headers, want.Headers) || !bytes.Equal(got[0].Body, want.Body) {
		t.Fatalf("%s did not return the message whole (%d rows)", from, len(got))
	}
}

func TestTenMiBMessageIsStoredInItsRow(t *testing.T) {
	t.Parallel()
	s := newStore(t)
	must(t, s.DB().Exec("DROP TABLE cap_chunks").Error)
	must(t, s.Check(t.Context()))
	m, rec := sqltest.Join(t, s, storage.Inbox), largeMessage(100, 10<<20)
	_, err := m.Accept(t.Context(), rec)
	must(t, err)
	wantWhole(t, "Due", sqltest.Due(t, m, sqltest.InboxQuery(5)), rec)
	purgeInbox(t, s)
	_, err = s.List(t.Context(), storage.Filter{Box: storage.Inbox, TenantHeader: "org", Tenant: "a"}, storage.Page{Limit: 1})
	must(t, err)
}

func purgeInbox(t *testing.T, s *gormstore.Store) {
	t.Helper()
	_, err := s.Purge(t.Context(), storage.Purge{Box: storage.Inbox, Version: sqltest.Version, Limit: 10})
	must(t, err)
}

func TestMessagesLargerThanAPacket(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	const packet = 1 << 20
	own := testenv.StartMariaDB(t, "max-allowed-packet=1M").DSN
	database := databaseOf(t, adminOf(t, own), "")
	for _, params := range []string{"interpolateParams=true", "interpolateParams=false&clientFoundRows=true"} {
		s := open(t, dsnOf(t, own, database, params))
		must(t, s.Migrate(t.Context()))
		for _, size := range [][2]int{{100, packet * 3 / 4}, {packet * 3 / 4, 0}, {100, packet}, {packet * 3 / 2, packet * 5 / 2}} {
			followLargeMessage(t, s, largeMessage(size[0], size[1]))
		}
		eraseLargeMessage(t, s, largeMessage(100, 2*packet))
		compactLargeMessage(t, s, largeMessage(100, 2*packet))
		filterLargeMessages(t, s, packet)
		must(t, s.MigrateDown(t.Context(), 3))
		_, err := sqltest.Join(t, s, storage.Inbox).Accept(t.Context(), largeMessage(0, packet))
		if n := sqltest.Count(t, s, "SELECT count(*) FROM cap_received"); n != 0 || !errors.Is(err, gormstore.ErrSchema) || !errors.Is(err, storage.ErrUnstorable) {
			t.Errorf("without the table of chunks: %d rows, %v", n, err)
		}
	}
}

// followLargeMessage reads a message in every way, from its arrival to its deletion.
func followLargeMessage(t *testing.T, s *gormstore.Store, rec *storage.Record) {
	t.Helper()
	ctx, first, second := t.Context(), sqltest.Join(t, s, storage.Inbox), sqltest.Join(t, s, storage.Inbox)
	unmatched, small := *rec, sqltest.Incoming("small")
	unmatched.ID, unmatched.Subscriber = sqltest.Incoming("").ID, ""
	for _, want := range []int{2, 0} {
		if fresh, err := first.Accept(ctx, &unmatched, small); err != nil || len(fresh) != want {
			t.Fatalf("Accept: %d new rows, want %d: %v", len(fresh), want, err)
		}
	}
	got, err := first.Unmatched(ctx, []string{rec.Group}, 0, 5)
	must(t, err)
	wantWhole(t, "Unmatched", got, rec)
	_, err = first.Split(ctx, &unmatched, rec)
	must(t, err)
	_, err = first.Settle(ctx, storage.Outcome{ID: small.ID, Kind: storage.Succeed, After: -1})
	must(t, err)
	purgeInbox(t, s)
	wantWhole(t, "Due", sqltest.Due(t, first, sqltest.InboxQuery(5)), rec)
	must(t, first.Leave(ctx))
	got, err = second.TakeOver(ctx, sqltest.InboxQuery(5))
	must(t, err)
	wantWhole(t, "TakeOver", got, rec)
	must(t, s.DB().Exec("UPDATE cap_received SET takeovers = 1").Error)
	got, err = second.Claim(ctx, rec)
	must(t, err)
	wantWhole(t, "Claim", got, rec)
	list, err := s.List(ctx, storage.Filter{Box: storage.Inbox}, storage.Page{Limit: 5, Content: true})
	must(t, err)
	wantWhole(t, "List", []*storage.Record{list.Rows[0].Record}, rec)
	_, err = second.Settle(ctx, storage.Outcome{ID: rec.ID, Kind: storage.Succeed, After: -1})
	must(t, err)
	purgeInbox(t, s)
	if n := sqltest.Count(t, s, "SELECT count(*) FROM cap_chunks"); n != 0 {
		t.Errorf("%d chunks outlive their message", n)
	}
}

func compactLargeMessage(t *testing.T, s *gormstore.Store, rec *storage.Record) {
	t.Helper()
	m := sqltest.Join(t, s, storage.Inbox)
	_, err := m.Accept(t.Context(), rec)
	must(t, err)
	_, err = m.Settle(t.Context(), storage.Outcome{ID: rec.ID, Kind: storage.Succeed, After: time.Hour, Compact: true})
	must(t, err)
	purgeInbox(t, s)
	if chunks, rows := sqltest.Count(t, s, "SELECT count(*) FROM cap_chunks"), sqltest.Count(t, s, "SELECT count(*) FROM cap_received"); chunks != 0 || rows != 1 {
		t.Errorf("a compacted message has %d chunks and %d rows", chunks, rows)
	}
	must(t, s.DB().Exec("DELETE FROM cap_received").Error)
}

// eraseLargeMessage erases three rows of a message, the last two of which share their chunks.
func eraseLargeMessage(t *testing.T, s *gormstore.Store, rec *storage.Record) {
	t.Helper()
	ctx, second, third := t.Context(), *rec, sqltest.Incoming("large")
	second.ID, second.Subscriber, third.Subscriber = sqltest.Incoming("").ID, "second", "third"
	_, err := sqltest.Join(t, s, storage.Inbox).Accept(ctx, rec, &second, third)
	must(t, err)
	must(t, s.DB().Exec("UPDATE cap_received AS r JOIN cap_received AS o ON o.subscriber = 'second' SET r.headers = o.headers, r.body = o.body WHERE r.subscriber = 'third'").Error)
	for i, id := range []storage.ID{rec.ID, second.ID, third.ID} {
		f := storage.Filter{Box: storage.Inbox, IDs: []storage.ID{id}}
		read := func() *storage.Row {
			l, err := s.List(ctx, f, storage.Page{Limit: 1, Content: true})
			must(t, err)
			return l.Rows[0]
		}
		wantWhole(t, "List", []*storage.Record{read().Record}, rec)
		_, err := s.Control(ctx, storage.Erase, f, time.Hour)
		must(t, err)
		if n, want := sqltest.Count(t, s, "SELECT count(DISTINCT id) FROM cap_chunks"), min(1, 2-i); n != want || !read().Erased {
			t.Errorf("after erasing row %d, %d contents have chunks, want %d", i, n, want)
		}
	}
	must(t, s.DB().Exec("DELETE FROM cap_received").Error)
}

// filterLargeMessages selects by headers that are in the first chunk, across two, and in the second.
// Every body has the same text, which must not count.
func filterLargeMessages(t *testing.T, s *gormstore.Store, packet int) {
	t.Helper()
	const chunk, wanted = 448 << 10, `,"org":"a","cap-key":"k","cap-corr-id":"c"}`
	ctx, m := t.Context(), sqltest.Join(t, s, storage.Inbox)
	byTenant := storage.Filter{Box: storage.Inbox, TenantHeader: "org", Tenant: "a"}
	for i, padding := range []int{0, chunk - 12, chunk + 100} {
		for _, rest := range []string{wanted, `,"org":"b"}`} {
			rec := sqltest.Incoming(strconv.Itoa(i) + rest)
			rec.Headers, rec.Body = []byte(`{"a":"`+strings.Repeat("x", padding)+`"`+rest), []byte(wanted+strings.Repeat("x", packet))
			_, err := m.Accept(ctx, rec)
			must(t, err)
			byTenant.IDs = append(byTenant.IDs, rec.ID)
		}
	}
	for i, f := range []storage.Filter{byTenant, {Box: storage.Inbox, Key: "k"}, {Box: storage.Inbox, CorrelationID: "c"}} {
		if l, err := s.List(ctx, f, storage.Page{Limit: 10}); err != nil || len(l.Rows) != 3 {
			t.Errorf("filter %d lists %d messages, want 3: %v", i, len(l.Rows), err)
		}
	}
	for _, id := range byTenant.IDs {
		_, err := m.Settle(ctx, storage.Outcome{ID: id, Kind: storage.Succeed, After: time.Hour})
		must(t, err)
	}
	if done, err := s.Change(ctx, storage.Requeue, byTenant); err != nil || len(done) != 3 {
		t.Errorf("%d messages are requeued, want 3: %v", len(done), err)
	}
	done, err := s.Control(ctx, storage.Erase, byTenant, time.Hour)
	if left := sqltest.Count(t, s, "SELECT count(DISTINCT id) FROM cap_chunks"); err != nil || len(done) != 3 || left != 3 {
		t.Errorf("%d messages are erased and %d have chunks, want 3 each: %v", len(done), left, err)
	}
	must(t, s.DB().Exec("DELETE FROM cap_received").Error)
	purgeInbox(t, s)
}

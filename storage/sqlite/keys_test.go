package sqlite_test

import (
	"testing"
	"time"

	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/storage/internal/sqltest"
)

// blocked fills both tables with due rows of one key, whose first one waits.
const blocked = `INSERT INTO "cap_published"
  (id, version, name, ordering_key, status, due_at, owner, added_at, updated_at, headers, body)
  WITH RECURSIVE n(i) AS (SELECT 1 UNION ALL SELECT i + 1 FROM n WHERE i < ?1)
  SELECT randomblob(16), 'v1', 'old', CAST('blocked' AS BLOB), 0, iif(i = 1, 9e18, 1), ?2, 1, 1, x'', x'' FROM n;
INSERT INTO "cap_received" (id, version, group_name, subscriber, name, message_id, ordering_key, status, due_at, owner,
  added_at, updated_at, headers, body)
  SELECT id, version, 'g', 's', name, hex(id), ordering_key, status, due_at, ?3, 1, 1, x'', x'' FROM "cap_published" LIMIT ?1`

// TestBlockedKeyDoesNotSlowPolls: with many due rows of one key behind one that
// waits, polls by due time, of heads and for orphans take as long as without. The
// shortest of many times is compared, with that of a store beside it: it is not the
// machine's other work.
func TestBlockedKeyDoesNotSlowPolls(t *testing.T) {
	t.Parallel()
	testenv.Slow(t)
	free, full := newStore(t), newStore(t)
	var members [2][2]storage.Member
	var other *storage.Record
	for i, s := range []*gormstore.Store{free, full} {
		members[i] = [2]storage.Member{sqltest.Join(t, s, storage.Outbox), sqltest.Join(t, s, storage.Inbox)}
		other = sqltest.Outgoing(members[i][0].Number())
		other.Key = "other"
		sqltest.Publish(t, s, other)
	}
	out, in := members[1][0], members[1][1]
	sqlDB, err := full.DB().DB()
	must(t, err)
	_, err = sqlDB.ExecContext(t.Context(), blocked, retained, out.Number(), in.Number())
	must(t, err)
	best, within := [2]time.Duration{time.Hour, time.Hour}, false
	for i := 0; i < 1000 && (!within || i < 20); i++ {
		for k, m := range members {
			begun := time.Now()
			runPolls(t, m)
			best[k] = min(best[k], time.Since(begun))
		}
		within = best[1] <= 3*best[0]+time.Millisecond
	}
	t.Logf("eight polls take %v without, %v with %d rows of a key that is blocked", best[0], best[1], retained)
	if !within {
		t.Errorf("eight polls take %v with rows of a blocked key, %v without", best[1], best[0])
	}
	heads, err := out.Heads(t.Context(), storage.HeadQuery{Limit: 100})
	must(t, err)
	if len(heads) != 2 || heads[0].Key != "blocked" || heads[0].DueIn < time.Hour || heads[1].ID != other.ID {
		t.Errorf("heads: %+v", heads)
	}
}

// runPolls runs every kind of poll for a member of each box.
func runPolls(t *testing.T, members [2]storage.Member) {
	t.Helper()
	for i, m := range members {
		q, h := sqltest.OutboxQuery(100), storage.HeadQuery{Limit: 100}
		if i == 1 {
			q = sqltest.InboxQuery(100)
			h.Group, h.Subscriber = "g", "s"
		}
		sqltest.Due(t, m, q)
		_, err := m.TakeOver(t.Context(), q)
		must(t, err)
		_, err = m.Heads(t.Context(), h)
		must(t, err)
		h.Keys = []string{"blocked", "other"}
		_, err = m.Heads(t.Context(), h)
		must(t, err)
	}
}

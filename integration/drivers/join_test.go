package drivers

import (
	"context"
	"fmt"
	"hash/fnv"
	"testing"
	"time"

	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/storage"
)

// An open transaction stands in for an instance that froze while it was joining.
func TestAnAbandonedJoinLockKeepsNoInstanceOut(t *testing.T) {
	t.Parallel()
	each(t, func(t *testing.T, d driver) {
		t.Helper()
		s, key := d.site(t), fnv.New64a()
		_, _ = key.Write([]byte("gocap join cap_"))
		lock := fmt.Sprintf("SELECT pg_advisory_xact_lock(%d)", int64(key.Sum64())) //nolint:gosec // the store's key
		if d == goMySQL {
			lock = "INSERT INTO cap_lock (name, holder, held_until) VALUES ('join', 0, 0)"
		}
		frozen := begin(t, s.db)
		defer frozen.Rollback()
		_, err := frozen.Exec(lock)
		must(t, err)

		ctx, cancel := context.WithTimeout(t.Context(), testwait.Timeout)
		defer cancel()
		begun := time.Now()
		m, err := s.Join(ctx, storage.Instance{Box: storage.Outbox, Version: "v1", Lease: 5 * time.Second})
		must(t, err)
		if time.Since(begun) < time.Second {
			t.Error("Join did not wait for the lock")
		}
		must(t, m.Leave(ctx))
	}, pgxDriver, libpq, goMySQL)
}

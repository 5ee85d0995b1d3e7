package repositories

import (
	"context"
	"testing"

	"github.com/capbus/gocap/integration/internal/harness"
)

func TestLimitOnTheContextPoolIsReported(t *testing.T) {
	t.Parallel()
	const warning = "has a connection limit"
	t.Run("before the start", func(t *testing.T) {
		t.Parallel()
		s := newSite(t, "sqlite")
		s.sql.SetMaxOpenConns(4)
		s.start()
		s.logged(warning, 1)
		harness.WantNote(t, s.bus, warning)
	})
	t.Run("after the start", func(t *testing.T) {
		t.Parallel()
		s := newSite(t, "sqlite")
		s.start()
		write := func(ctx context.Context) error { return insert(ctx, s.sql, 1) }
		s.commits("without a limit", write, 1)
		s.logged(warning, 0)
		s.sql.SetMaxOpenConns(4)
		s.commits("with a limit", write, 1)
		s.logged(warning, 1)
		harness.WantNote(t, s.bus, warning)
	})
}

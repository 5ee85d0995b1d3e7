package repositories

import (
	"context"
	"errors"
	"testing"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
)

func TestPublishInATransactionWithoutTheContextIsRefused(t *testing.T) {
	t.Parallel()
	eachPool(t, func(s *site, following, _ pool) {
		s.start()
		publish := func(ctx, begin context.Context, n int) error {
			tx, err := following.begin(begin)
			if err != nil {
				return err
			}
			return errors.Join(s.bus.Publish(ctx, tx.value(), "insert", n), tx.commit(ctx))
		}
		unrelated := s.Context()
		harness.Must(s.T, publish(unrelated, unrelated, 1))
		s.expect("outside a handler", "", 1)
		s.commits("with the context", func(ctx context.Context) error { return publish(ctx, ctx, 1) }, 1)
		s.handle("run", func(ctx context.Context) error { return publish(ctx, cap.ContextWithTx(ctx, cap.NoTx), 1) })
		s.expect("intended", "", 1)
		s.fails("mistake", begunWithoutContext, func(ctx context.Context) error { return publish(ctx, unrelated, 1) })
	})
}

package subscribe_test

import (
	"context"
	"errors"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/internal/faultstore"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/subscribe"
)

// hangFirstTx returns a storage whose first transaction blocks until its context ends, either
// when it begins or when it ends.
func hangFirstTx(s storage.Storage, atBegin bool) storage.Storage {
	var first storage.Tx
	var ended <-chan struct{} // the context of the first transaction
	return faultstore.Wrap(s, faultstore.Hooks{
		Begin: func(ctx context.Context) (_ storage.Tx, err error) {
			if ended != nil {
				return s.Begin(ctx)
			}
			if ended = ctx.Done(); atBegin {
				<-ended
				return nil, ctx.Err()
			}
			first, err = s.Begin(ctx)
			return first, err
		},
		Commit: func(tx storage.Tx) error {
			if tx != first {
				return tx.Commit()
			}
			<-ended
			return errors.Join(errLost, tx.Rollback())
		},
		Rollback: func(tx storage.Tx) error {
			if tx == first {
				<-ended
			}
			return tx.Rollback()
		},
	})
}

// TestADatabaseThatIsSilent takes the handler's place for 10 s, not for
// ever, although the handler has any time.
func TestADatabaseThatIsSilent(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		end     error // of the handler
		retries int
		says    string
	}{
		"begin":    {nil, 0, ""}, // no attempt of the handler
		"commit":   {nil, 1, "the end of the inbox transaction took longer than 10s"},
		"rollback": {errors.New("no"), 1, "no"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				var runs atomic.Int32
				r := newRig(t, shared{}, func(cfg *subscribe.ConsumerConfig) {
					cfg.Storage, cfg.Concurrency, cfg.Policy.Interval = hangFirstTx(cfg.Storage, name == "begin"), 1, time.Second
				}, subscribe.To("t", func(ctx context.Context, _ string) error {
					first := runs.Add(1) == 1
					if _, err := storage.TxFromContext(ctx); err != nil {
						return err
					}
					write(ctx, t)
					if !first {
						return nil
					}
					return c.end
				})).start()
				r.send("t", "1", `"m"`)
				elapse(8 * time.Second)
				if n := runs.Load(); n != 1 {
					t.Errorf("%d runs while the first has not ended", n)
				}
				elapse(6 * time.Second)
				rec := r.record()
				if runs.Load() != 2 || effects(r) != 1 || rec.Status != storage.Succeeded || rec.Retries != c.retries {
					t.Errorf("%d runs, %d effects, row %v with %d failed attempts", runs.Load(), effects(r), rec.Status, rec.Retries)
				}
				if !strings.Contains(rec.LastError, c.says) {
					t.Errorf("the row says %q", rec.LastError)
				}
			})
		})
	}
}

package bustest

import (
	"context"
	"errors"
	"log/slog"
	"runtime"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/captest"
	"github.com/capbus/gocap/internal/testkit/faultstore"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/subscribe"
)

var errRefused = errors.New("refused")

// later adds text to the journal after the commit.
func (j *journal) later(ctx context.Context, text string) error {
	return cap.AfterCommit(ctx, func(ctx context.Context) {
		if _, limited := ctx.Deadline(); ctx.Err() != nil || !limited || cap.InTransaction(ctx) {
			text += " with a wrong context"
		}
		_ = j.handle(ctx, text) // it cannot fail
	})
}

func TestAfterCommitOutsideHandlers(t *testing.T) {
	t.Parallel()
	inService(t, func(s *service) {
		var j journal
		var log strings.Builder
		bus := s.start(func(o *cap.Options) {
			o.Logger = slog.New(slog.NewTextHandler(&log, &slog.HandlerOptions{Level: slog.LevelError}))
		})
		s.must(j.later(s.Context(), "at once"))
		s.wantCalls(&j, "at once")
		wantText(s, cap.AfterCommit(s.Context(), nil), "nil")

		var kept context.Context
		s.must(bus.JoinTx(s.Context(), func(ctx context.Context, tx cap.Tx) error {
			kept = ctx
			s.must(bus.JoinTx(ctx, func(ctx context.Context, _ cap.Tx) error { return j.later(ctx, "inner") }))
			s.must(cap.AfterCommit(ctx, func(context.Context) { panic("planned") }))
			s.must(cap.AfterCommit(ctx, func(context.Context) { runtime.Goexit() }))
			s.must(j.later(cap.ContextWithTx(ctx, tx), "passed on"))
			s.must(j.later(cap.ContextWithTx(ctx, cap.NoTx), "NoTx"))
			s.must(bus.InTx(cap.ContextWithTx(ctx, cap.NoTx), func(ctx context.Context, _ cap.Tx) error { return j.later(ctx, "separate") }))
			s.wantCalls(&j, "NoTx", "separate")
			return nil
		}))
		s.must(j.later(kept, "late"))
		s.wantCalls(&j, "inner", "passed on", "late")
		wantText(s, log.String(), "a function of AfterCommit panicked")

		s.wantError(bus.JoinTx(s.Context(), func(ctx context.Context, _ cap.Tx) error {
			return errors.Join(j.later(ctx, "rolled back"), errRefused)
		}), errRefused)
		own, err := s.store.Begin(s.Context())
		s.must(err)
		wantText(s, j.later(cap.ContextWithTx(s.Context(), own.Value()), "own"), "JoinTx")
		s.must(own.Commit())
		s.wantCalls(&j)
	})
}

func TestAfterCommitRunsOnceForEachSuccess(t *testing.T) {
	t.Parallel()
	for name, usesTx := range map[string]bool{"in the transaction": true, "without it": false} {
		for kind, options := range map[string][]subscribe.Option{"single": nil, "shared": {subscribe.SharedTx(8)}, "batch": {subscribe.Batch(4, time.Second)}} {
			t.Run(kind+" "+name, func(t *testing.T) {
				t.Parallel()
				inService(t, func(s *service) {
					var j journal
					work := func(ctx context.Context, text string, attempt int) error {
						if usesTx {
							_, err := cap.TxFromContext(ctx)
							s.must(err)
						}
						s.must(j.later(ctx, text))
						if text == "never" || text == "second" && attempt == 1 {
							return errRefused
						}
						return nil
					}
					sub := subscribe.To("job", func(ctx context.Context, text string) error {
						info, _ := cap.InfoFromContext(ctx)
						return work(ctx, text, info.Attempt)
					}, options...)
					if kind == "batch" {
						sub = subscribe.ToBatch("job", func(ctx context.Context, texts []string) (err error) {
							for i, text := range texts {
								err = errors.Join(err, work(ctx, text, subscribe.BatchFromContext(ctx)[i].Attempt))
							}
							return err
						}, options...)
					}
					bus := s.start(nil, sub)
					var msgs []cap.Outgoing
					for _, text := range []string{"a", "second", "never", "z"} {
						msgs = append(msgs, cap.Outgoing{Topic: "job", Msg: text})
					}
					s.must(bus.PublishMany(s.Context(), cap.NoTx, msgs...))
					pass(time.Minute)
					slices.Sort(j.calls)
					s.wantCalls(&j, "a", "second", "z")
				})
			})
		}
	}
}

func TestAfterCommitAndAFailedCommit(t *testing.T) {
	t.Parallel()
	inService(t, func(s *service) {
		var j journal
		var commit atomic.Pointer[func(storage.Tx) error]
		bus := s.start(func(o *cap.Options) {
			o.Storage = faultstore.Wrap(s.store, faultstore.Hooks{Commit: func(tx storage.Tx) error {
				if f := commit.Swap(nil); f != nil {
					return (*f)(tx)
				}
				return tx.Commit()
			}})
		}, subscribe.To("job", func(ctx context.Context, _ string) error {
			commit.Store(new(func(tx storage.Tx) error { return errors.Join(tx.Commit(), errRefused) }))
			_, err := cap.TxFromContext(ctx)
			return errors.Join(err, j.later(ctx, "handler"))
		}))
		for text, f := range map[string]func(storage.Tx) error{
			"unknown":  func(tx storage.Tx) error { return errors.Join(tx.Commit(), errRefused) },
			"conflict": func(tx storage.Tx) error { return errors.Join(tx.Rollback(), errRefused, storage.ErrConflict) },
		} {
			commit.Store(&f)
			s.wantError(bus.InTx(s.Context(), func(ctx context.Context, _ cap.Tx) error { return j.later(ctx, text) }), errRefused)
		}
		s.must(bus.Publish(s.Context(), cap.NoTx, "job", ""))
		pass(time.Minute)
		s.wantCalls(&j, "unknown", "handler")
	})
}

func TestDrainWaitsForAfterCommit(t *testing.T) {
	t.Parallel()
	inService(t, func(s *service) {
		var j journal
		bus := s.start(nil, subscribe.To("follow", j.handle), subscribe.To("job", func(ctx context.Context, text string) error {
			_, err := cap.TxFromContext(ctx)
			return errors.Join(err, cap.AfterCommit(ctx, func(ctx context.Context) {
				time.Sleep(10 * time.Second)
				s.must(cap.Publish(ctx, nil, "follow", text))
			}))
		}))
		s.must(bus.Publish(s.Context(), cap.NoTx, "job", "done"))
		captest.Drain(s, bus)
		s.wantCalls(&j, "done")
	})
}

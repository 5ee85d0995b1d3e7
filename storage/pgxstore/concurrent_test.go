package pgxstore_test

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/capbus/gocap/storage/internal/sqltest"
)

func TestGoroutinesMayPublishAtOnce(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	errs := make([]error, 16)
	must(t, s.attempt(t.Context(), func(ctx context.Context, tx pgx.Tx) error {
		var all sync.WaitGroup
		for i := range errs {
			all.Go(func() {
				w, err := s.Bind(tx) //nolint:contextcheck // it does no I/O
				if errs[i] = err; err == nil {
					errs[i] = w.Append(ctx, sqltest.Outgoing(0))
				}
			})
		}
		all.Wait()
		return errors.Join(errs...)
	}, s.accept(t)))
	if n := s.count(t, "cap_published"); n != len(errs) {
		t.Errorf("%d messages", n)
	}
}

func TestGoroutinesMaySetTimersAtOnce(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	must(t, s.MigrateSchedules(t.Context()))
	const names = 4
	errs := make([]error, 4*names)
	must(t, s.attempt(t.Context(), func(ctx context.Context, tx pgx.Tx) error {
		w, err := s.Bind(tx) //nolint:contextcheck // it does no I/O
		if err != nil {
			return err
		}
		var all sync.WaitGroup
		for i := range errs {
			all.Go(func() {
				name, rec := fmt.Sprint(i%names), sqltest.Outgoing(0)
				rec.Delay = time.Hour
				if errs[i] = errors.Join(s.LockTimer(ctx, tx, name), w.Append(ctx, rec)); errs[i] == nil {
					_, errs[i] = s.SetTimer(ctx, tx, name, rec)
				}
			})
		}
		all.Wait()
		return errors.Join(errs...)
	}, s.accept(t)))
	if n := s.count(t, "cap_published"); n != names {
		t.Errorf("%d messages", n)
	}
}

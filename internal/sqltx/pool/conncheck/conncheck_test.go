package conncheck_test

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/internal/sqltx/pool/conncheck"
	"github.com/capbus/gocap/internal/testkit/leaktest"
)

func TestMain(m *testing.M) { leaktest.Main(m) }

var errUnavailable = errors.New("unavailable")

func silent(ctx context.Context) error {
	<-ctx.Done()
	return ctx.Err()
}

func TestCheck(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var p conncheck.Pool
		asked := 0
		answer := func(err error) func(context.Context) error {
			return func(context.Context) error { asked++; return err }
		}
		check := func(idle time.Duration, ping func(context.Context) error, want error, asks int) {
			t.Helper()
			asked = 0
			if err := p.Check(t.Context(), time.Now().Add(-idle), ping); !errors.Is(err, want) || asked != asks {
				t.Errorf("idle for %s: %v after %d questions, want %v after %d", idle, err, asked, want, asks)
			}
		}
		check(4*time.Second, answer(errUnavailable), nil, 0)
		check(6*time.Second, answer(nil), nil, 1)
		check(6*time.Second, answer(errUnavailable), errUnavailable, 1)
		check(4*time.Second, answer(nil), nil, 0)

		began := time.Now()
		check(6*time.Second, silent, conncheck.ErrSilent, 0)
		if took := time.Since(began); took != time.Second {
			t.Errorf("silence was found out after %s", took)
		}
		check(2*time.Second, answer(nil), conncheck.ErrSilent, 0) // idle since before
		check(500*time.Millisecond, answer(nil), nil, 0)          // used since
		check(6*time.Second, answer(nil), conncheck.ErrSilent, 0)
		time.Sleep(time.Minute)
		check(50*time.Second, answer(nil), nil, 1)

		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		if err := p.Check(ctx, time.Now().Add(-time.Minute), silent); !errors.Is(err, conncheck.ErrSilent) && !errors.Is(err, context.Canceled) {
			t.Errorf("with a context that has ended: %v", err)
		}
		check(4*time.Second, answer(nil), nil, 0) // that was no silence

		p.Failed(errUnavailable)
		check(time.Second, answer(nil), nil, 0)
		p.Failed(fmt.Errorf("statement: %w", context.DeadlineExceeded))
		check(time.Second, answer(nil), nil, 1)
		time.Sleep(2 * time.Second)
		check(time.Second, answer(nil), nil, 0) // used since
	})
}

type closer func() error

func (c closer) Close() error { return c() }

func TestCloseWaitsForAWhile(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		if err := conncheck.Close(closer(func() error { return errUnavailable })); !errors.Is(err, errUnavailable) {
			t.Errorf("the error is lost: %v", err)
		}
		began := time.Now()
		err := conncheck.Close(closer(func() error { time.Sleep(time.Minute); return errUnavailable }))
		if took := time.Since(began); err != nil || took != 500*time.Millisecond {
			t.Errorf("close returned %v after %s", err, took)
		}
		time.Sleep(time.Minute)
	})
}

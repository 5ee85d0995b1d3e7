package await_test

import (
	"context"
	"errors"
	"io"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/internal/util/await"
)

func TestValue(t *testing.T) {
	t.Parallel()
	const timeout = time.Minute
	for name, c := range map[string]struct {
		grace, call, returns time.Duration
		value                int
		err                  error
	}{
		"before the deadline":     {grace: time.Second, call: timeout / 2, returns: timeout / 2, value: 7, err: io.EOF},
		"within the grace period": {grace: 2 * time.Second, call: timeout + time.Second, returns: timeout + time.Second, value: 7, err: io.EOF},
		"after the grace period":  {grace: time.Second, call: time.Hour, returns: timeout + time.Second, err: context.DeadlineExceeded},
		"without a grace period":  {call: time.Hour, returns: timeout, err: context.DeadlineExceeded},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				ctx, cancel := context.WithTimeout(t.Context(), timeout)
				defer cancel()
				start := time.Now()
				value, err := await.Value(ctx, c.grace, func() (int, error) {
					time.Sleep(c.call)
					return 7, io.EOF
				})
				if after := time.Since(start); value != c.value || !errors.Is(err, c.err) || after != c.returns {
					t.Errorf("got %d, %v after %s; want %d, %v after %s", value, err, after, c.value, c.err, c.returns)
				}
				time.Sleep(c.call) // an abandoned call must end within the bubble
			})
		})
	}
}

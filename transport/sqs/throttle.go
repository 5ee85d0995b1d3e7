package sqs

import (
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/capbus/gocap/internal/util/backoff"
	"github.com/capbus/gocap/transport"
)

// maxThrottled is how long a Send waits for the quota of SNS. Without a wait, a large backlog would
// be read and postponed as fast as the database allows.
const maxThrottled = 2 * time.Second

// throttle paces the requests of one Send.
type throttle struct {
	until   time.Time
	refusal atomic.Pointer[error] // set by the first request that gives up
}

// repeat makes a request until the quota admits it. Once the time is over, a refusal also stands for
// the requests that remain.
func (t *throttle) repeat(ctx context.Context, request func() error) error {
	wait := backoff.Backoff{Min: 100 * time.Millisecond, Max: 500 * time.Millisecond}
	for t.refusal.Load() == nil {
		err := request()
		if !errors.Is(err, transport.ErrThrottled) {
			return err
		}
		if time.Now().After(t.until) || !wait.Sleep(ctx) {
			t.refusal.Store(&err)
		}
	}
	return *t.refusal.Load()
}

package dashboard

import (
	"context"
	"errors"
	"sync"
)

// jobs owns the bulk changes and the counts, which continue after their request has been answered.
type jobs struct {
	mu      sync.Mutex
	closed  bool
	cancels map[context.Context]context.CancelFunc
	running sync.WaitGroup
}

func (j *jobs) start(ctx context.Context, job func(context.Context)) error {
	j.mu.Lock()
	defer j.mu.Unlock()
	if j.closed {
		return errors.New("the dashboard is shutting down")
	}
	if j.cancels == nil {
		j.cancels = map[context.Context]context.CancelFunc{}
	}
	ctx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	j.cancels[ctx] = cancel
	j.running.Go(func() {
		defer cancel()
		job(ctx)
		j.mu.Lock()
		defer j.mu.Unlock()
		delete(j.cancels, ctx)
	})
	return nil
}

func (j *jobs) close() {
	j.mu.Lock()
	j.closed = true
	for _, cancel := range j.cancels {
		cancel()
	}
	j.mu.Unlock()
	j.running.Wait()
}

package gormstore

import (
	"context"
	"errors"
	"sync"
	"time"
)

const (
	// taskWait is how long callers wait for a task. They may hold the connection that it needs.
	taskWait = time.Second
	// taskTimeout bounds a task.
	taskTimeout = 30 * time.Second
)

var errUnfinished = errors.New("no free connection, or no reply in time")

// task names work on a connection of the store that a caller in a transaction needs done.
type task string

type taskRun struct {
	done   chan struct{}
	until  time.Time // the end of taskWait
	cancel context.CancelFunc
	err    error
}

// background owns the goroutines of tasks. The zero value is ready.
type background struct {
	mu      sync.Mutex
	running map[task]*taskRun
	stopped bool
	all     sync.WaitGroup
}

// run starts f unless the task is running, and returns its result, or errUnfinished while it
// continues.
func (b *background) run(ctx context.Context, t task, f func(context.Context) error) error {
	r := b.start(t, f) //nolint:contextcheck // the task outlives the call, and must not see its values
	if r == nil {
		return errUnfinished
	}
	timer := time.NewTimer(time.Until(r.until))
	defer timer.Stop()
	select {
	case <-r.done:
		return r.err
	case <-timer.C:
	case <-ctx.Done():
	}
	return errUnfinished
}

func (b *background) start(t task, f func(context.Context) error) *taskRun {
	b.mu.Lock()
	defer b.mu.Unlock()
	if r := b.running[t]; r != nil || b.stopped {
		return r
	}
	ctx, cancel := context.WithTimeout(context.Background(), taskTimeout) //nolint:forbidigo // stop ends it
	r := &taskRun{done: make(chan struct{}), until: time.Now().Add(taskWait), cancel: cancel}
	if b.running == nil {
		b.running = make(map[task]*taskRun)
	}
	b.running[t] = r
	b.all.Go(func() {
		defer cancel()
		r.err = promptly(ctx, func() error { return f(ctx) })
		b.mu.Lock()
		delete(b.running, t)
		b.mu.Unlock()
		close(r.done)
	})
	return r
}

// stop cancels the tasks and waits for them.
func (b *background) stop() {
	b.mu.Lock()
	b.stopped = true
	for _, r := range b.running {
		r.cancel()
	}
	b.mu.Unlock()
	b.all.Wait()
}

package txlimit

import (
	"context"
	"slices"
	"sync"
)

// Waiters is a queue of channels with a capacity of one, oldest first. Its owner guards it with a mutex.
type Waiters[T any] []chan T

// Serve removes the oldest waiter, and gives it v.
func (w *Waiters[T]) Serve(v T) {
	(*w)[0] <- v
	*w = (*w)[1:]
}

// Await returns what a waiter is given. If ctx ends first, it locks mu to remove the waiter, and reports false.
func (w *Waiters[T]) Await(ctx context.Context, mu *sync.Mutex, waiter chan T) (v T, served bool) {
	select {
	case v = <-waiter:
		return v, true
	case <-ctx.Done():
	}
	mu.Lock()
	defer mu.Unlock()
	if i := slices.Index(*w, waiter); i >= 0 {
		*w = slices.Delete(*w, i, i+1)
		return v, false
	}
	return <-waiter, true
}

package faultstore

import (
	"context"
	"sync"

	"github.com/capbus/gocap/storage"
)

// Announcing makes a storage a storage.Announcer that reaches the buses which use this value.
func Announcing(s storage.Storage) storage.Storage {
	return &announcing{Storage: s, listeners: map[*func()]string{}}
}

type announcing struct {
	storage.Storage

	mu        sync.Mutex
	listeners map[*func()]string // with their versions
}

func (a *announcing) Unwrap() storage.Storage { return a.Storage }

func (a *announcing) Announce(_ context.Context, version string) error {
	a.mu.Lock()
	defer a.mu.Unlock()
	for announced, wanted := range a.listeners {
		if wanted == version {
			(*announced)()
		}
	}
	return nil
}

func (a *announcing) Listen(ctx context.Context, version string, announced func()) error {
	a.mu.Lock()
	a.listeners[&announced] = version
	a.mu.Unlock()
	announced()
	<-ctx.Done()
	a.mu.Lock()
	defer a.mu.Unlock()
	delete(a.listeners, &announced)
	return ctx.Err()
}

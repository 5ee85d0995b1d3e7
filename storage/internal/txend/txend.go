// Package txend tells listeners about the end of a transaction.
package txend

import "sync"

// Notifier implements storage.EndNotifier. The code that ends the transaction calls Tell.
// The zero value is ready to use.
type Notifier struct {
	values sync.Map

	mu        sync.Mutex
	ended     bool
	committed bool
	funcs     []func(committed bool)
}

// OnEnd implements storage.EndNotifier. Tell calls f; if it has already run, f is
// called immediately.
func (e *Notifier) OnEnd(f func(committed bool)) {
	e.mu.Lock()
	ended := e.ended
	if !ended {
		e.funcs = append(e.funcs, f)
	}
	e.mu.Unlock()
	if ended {
		f(e.committed) // not written any more
	}
}

// TxValues implements storage.EndNotifier.
func (e *Notifier) TxValues() *sync.Map { return &e.values }

// Tell reports the end of the transaction. Pass false only after a certain rollback.
// Later calls do nothing.
func (e *Notifier) Tell(committed bool) {
	e.mu.Lock()
	funcs := e.funcs
	if !e.ended {
		e.ended = true
		e.committed = committed
		e.funcs = nil
	}
	e.mu.Unlock()
	for _, f := range funcs {
		f(committed)
	}
}

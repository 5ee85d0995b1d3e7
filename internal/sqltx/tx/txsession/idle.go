package txsession

import (
	"sync"
	"time"

	"github.com/capbus/gocap/storage"
)

// idleness helps to explain a connection that the server has closed without a message.
type idleness struct {
	mu      sync.Mutex
	since   time.Time // the end of the last turn
	longest time.Duration
	endErr  error // of the commit or rollback
}

func (i *idleness) start() {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.since = time.Now()
}

func (i *idleness) stop() {
	i.mu.Lock()
	defer i.mu.Unlock()
	i.longest = max(i.longest, time.Since(i.since))
}

// noteEnd returns its argument.
func (i *idleness) noteEnd(err error) error {
	i.mu.Lock()
	defer i.mu.Unlock()
	if i.endErr == nil {
		i.endErr = err
	}
	return err
}

// Idle returns the longest time between two turns of an owned transaction, and the error of its commit or rollback.
func (s *Session) Idle() (longest time.Duration, endErr error) {
	s.idle.mu.Lock()
	defer s.idle.mu.Unlock()
	return s.idle.longest, s.idle.endErr
}

// IdleExplainer is optional on a storage.Tx.
type IdleExplainer interface {
	// ExplainIdle wraps err if the server may have closed the ended transaction because it was idle.
	ExplainIdle(err error) error
}

// ExplainIdle returns the result of an IdleExplainer, or else err. Both arguments may be nil.
func ExplainIdle(tx storage.Tx, err error) error {
	if explainer, ok := storage.As[IdleExplainer](tx); ok && err != nil {
		return explainer.ExplainIdle(err)
	}
	return err
}

package cap

import (
	"errors"

	"github.com/capbus/gocap"
	"github.com/capbus/gocap/storage"
)

// Errors that callers can tell apart with errors.Is.
var (
	// ErrNoBus means that there is neither a bus in the context nor a [Default] bus.
	ErrNoBus = errors.New("no bus: with fx, add fx.Invoke(func(*cap.Bus) {}) and publish after the start; otherwise call the method of a *cap.Bus, make one with cap.New (it becomes the default when none is set), or set one with cap.SetDefault")
	// ErrNoTx means that the transaction is nil and the context carries none.
	ErrNoTx = storage.ErrNoTx
	// ErrDuplicate means that the id of WithID already exists. The call has stored
	// nothing, and the transaction stays usable. With a synchronous standby, the existing
	// message is certain to survive a failover once that transaction has committed, or at once with NoTx.
	ErrDuplicate = storage.ErrDuplicate
	// ErrStarted is returned by Start if the bus is running.
	ErrStarted = errors.New("the bus is already running")
	// ErrNotRunning is returned by Flush, Pause and Resume before Start and after Stop.
	ErrNotRunning = errors.New("the bus is not running")
	// ErrStopping is the cause by which the context of a handler ends when the bus
	// stops and the handler has not returned in time.
	ErrStopping = errors.New("the bus is stopping")
)

type (
	// FieldError is a problem of one field of Options.
	FieldError = gocap.FieldError
	// TxTypeError reports that a value cannot be used as a transaction.
	TxTypeError = storage.TxTypeError
)

// severalBusesError is ErrNoBus with the remedy for a program that runs several buses.
type severalBusesError struct{}

func (severalBusesError) Error() string {
	return "no default bus: several buses without an Options.Registry have started; call the method of a *cap.Bus, or choose one with cap.SetDefault"
}

func (severalBusesError) Is(target error) bool { return target == ErrNoBus }

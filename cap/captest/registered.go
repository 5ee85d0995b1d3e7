package captest

import (
	"sync"
	"sync/atomic"

	"github.com/capbus/gocap/internal/bridge/hidden"
	"github.com/capbus/gocap/internal/diag/callsite"
	"github.com/capbus/gocap/subscribe"
)

//nolint:gochecknoglobals // they guard a global
var (
	registering sync.Mutex
	registrar   atomic.Uint64 // the goroutine that holds registering, or 0
)

// Registered calls register, and returns the subscriptions that it makes with cap.Subscribe, for New or NewWith. The
// process's registry does not get them, so a test may call the program's own function again, and in parallel with others.
// It panics if register calls it again.
func Registered(register func()) []subscribe.Subscription {
	self := callsite.GoroutineID()
	if self != 0 && registrar.Load() == self {
		panic("captest: Registered was called inside its own function; call it once for each function, and join the results")
	}
	registering.Lock()
	defer registering.Unlock()
	registrar.Store(self)
	defer registrar.Store(0)
	return hidden.Of(subscribe.Default).Capture(subscribe.Default, register)
}

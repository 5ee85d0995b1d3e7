package captest

import (
	"sync"

	"github.com/capbus/gocap/internal/bridge/hidden"
	"github.com/capbus/gocap/subscribe"
)

var registering sync.Mutex //nolint:gochecknoglobals // it guards a global

// Registered calls register, and returns the subscriptions that it makes with cap.Subscribe, for New or NewWith. The
// process's registry does not get them, so a test may call the program's own function again, and in parallel with others.
func Registered(register func()) []subscribe.Subscription {
	registering.Lock()
	defer registering.Unlock()
	return hidden.Of(subscribe.Default).Capture(subscribe.Default, register)
}

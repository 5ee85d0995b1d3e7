// Package jobs runs the recipes of docs/background-jobs.md on real databases. The page's times are
// checked in virtual time, in cap/internal/enginetest.
package jobs

import (
	"testing"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport/memqueue"
)

func TestMain(m *testing.M) { harness.Main(m, nil) }

// newAPI returns the bus of a process that only publishes. It has no transport, and is never started.
func newAPI(t *testing.T, store storage.Storage, change ...func(*cap.Options)) *cap.Bus {
	t.Helper()
	api := harness.NewBus(t, store, nil, change...)
	harness.Must(t, api.Migrate(t.Context()))
	return api
}

// startWorker starts the bus of a worker process, with a memqueue of its own.
func startWorker(t *testing.T, store storage.Storage, subs ...subscribe.Subscription) *cap.Bus {
	t.Helper()
	return harness.StartBus(t, store, memqueue.New(memqueue.Config{}), harness.WithSubscriptions(subs...))
}

func operatorOf(t *testing.T, bus *cap.Bus) *operator.Operator {
	t.Helper()
	op, err := bus.Operator()
	harness.Must(t, err)
	return op
}

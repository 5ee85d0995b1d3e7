package engine

import (
	"context"
	"errors"
	"log/slog"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/memstore"
)

// After SIGCONT, a worker can run before the runtime has fired the overdue timer.
func TestALeaseExpiresByTheClockBeforeItsTimerFires(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		k := NewRenewer(memstore.New(memstore.Config{}), storage.Instance{Box: storage.Inbox, Version: "v1", Lease: time.Minute}, slog.New(slog.DiscardHandler))
		if err := k.Join(t.Context()); err != nil {
			t.Fatal(err)
		}
		lease := k.Current()
		lease.expiry.Stop()
		time.Sleep(time.Minute - 1)
		if lease.Over() {
			t.Fatal("the lease expired early")
		}
		time.Sleep(time.Nanosecond)
		if !lease.Over() || k.Current() != nil || !errors.Is(context.Cause(lease.Context()), ErrLeaseLost) {
			t.Error("the lease is still valid after its deadline")
		}
	})
}

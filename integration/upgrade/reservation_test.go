package upgrade

import (
	"context"
	"errors"
	"sync/atomic"
	"testing"

	"github.com/capbus/gocap/integration/upgrade/service"
	"github.com/capbus/gocap/integration/upgrade/service/format3"
	"github.com/capbus/gocap/internal/testkit/faultstore"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/storage"
)

// testReservationRollout retries two messages beside an instance of the release, which knows no reservations.
// One retry completes, and the process of the other dies.
func testReservationRollout(t *testing.T, d *deployment, oldProgram, newProgram string) {
	t.Helper()
	d.cfg.Lease = testwait.Timeout
	faulty := d.cfg
	faulty.Faulty = true
	old := start(t, oldProgram, "old, faulty", faulty)
	old.do("publish", service.Event{Name: "inbox-failed", Key: "completes"}, service.Event{Name: "inbox-failed", Key: "dies"})
	failed := operator.Filter{Box: operator.Received, States: []operator.State{operator.Failed}}
	testwait.Eventually(t, "both have failed", func() bool {
		l, err := d.operator.List(t.Context(), failed, operator.Page{})
		return err == nil && len(l.Messages) == 2
	})
	old.stop()
	old = start(t, oldProgram, "old", d.cfg)

	// wantBlocked publishes a message behind a reserved one, and then one that may run.
	var want []service.Event
	wantBlocked := func(key string) {
		t.Helper()
		behind := service.Event{Name: "behind " + key, Key: key}
		beside := service.Event{Name: "beside " + key, Key: "other"}
		old.do("publish", behind, beside)
		old.await(beside.Name, func(h format3.History) bool { return h.Message.State == operator.Succeeded })
		want = append(want, beside)
		wantOneEffectEach(t, want, d.readEffects())
	}
	retry := func(key string, dies bool) (operator.Result, error) {
		store := d.metadata.(storage.Storage)
		var dead atomic.Bool
		errDead := errors.New("the process is gone")
		op, err := operator.New(faultstore.Wrap(store, faultstore.Hooks{
			Before: func(context.Context, faultstore.Call) error {
				if dead.Load() {
					return errDead
				}
				return nil
			},
			EndReservation: func(ctx context.Context, r storage.Reservation, requeue []storage.ID) ([]storage.ID, error) {
				wantBlocked(key)
				dead.Store(dies)
				if dies {
					return nil, errDead
				}
				return store.EndReservation(ctx, r, requeue)
			},
		}), operator.Config{})
		must(t, err)
		return op.RetryMatching(t.Context(), operator.Filter{Box: operator.Received, Key: key}, operator.Bulk{})
	}

	if r, err := retry("completes", false); err != nil || r.Done != 1 {
		t.Fatalf("the retry gives %+v, %v", r, err)
	}
	want = append(want, service.Event{Name: "inbox-failed", Key: "completes"}, service.Event{Name: "behind completes", Key: "completes"})
	wantOneEffectEach(t, want, d.drain(len(want)))

	if _, err := retry("dies", true); err == nil {
		t.Fatal("the retry has survived")
	}
	blocked, err := d.operator.BlockedKeys(t.Context())
	if err != nil || len(blocked.Keys) != 1 || blocked.Keys[0].Reason != operator.WaitHeld {
		t.Fatalf("the blocked keys are %+v, %v", blocked, err)
	}
	current := start(t, newProgram, "new", d.cfg)
	want = append(want, service.Event{Name: "behind dies", Key: "dies"})
	wantOneEffectEach(t, want, d.drain(len(want)))
	if l, err := d.operator.List(t.Context(), failed, operator.Page{}); err != nil || len(l.Messages) != 1 || l.Messages[0].Held {
		t.Errorf("the failed messages are %+v, %v", l.Messages, err)
	}
	old.stop()
	current.stop()
}

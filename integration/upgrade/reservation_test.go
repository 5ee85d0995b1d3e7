package upgrade

import (
	"context"
	"encoding/json"
	"testing"

	"github.com/capbus/gocap/integration/upgrade/service"
	"github.com/capbus/gocap/integration/upgrade/service/format3"
	"github.com/capbus/gocap/internal/testkit/faultstore"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/storage"
)

// failKey has a program leave a failed event of a key, which does not block the key.
func (d *deployment) failKey(program, key string) service.Event {
	d.t.Helper()
	e := service.Event{Name: "inbox-failed", Key: key}
	in := start(d.t, program, "faulty", d.withFaultyHandlers())
	in.do("publish", e)
	in.awaitReceived(e, operator.Failed)
	in.stop()
	return e
}

// testReservationRollout retries a message with the working tree. An instance of the release waits for the reserved row.
func testReservationRollout(t *testing.T, d *deployment, oldProgram, _ string) {
	t.Helper()
	d.cfg.Lease = testwait.Timeout
	failed := d.failKey(oldProgram, "k")
	old := start(t, oldProgram, "old", d.cfg)

	behind := service.Event{Name: "behind", Key: failed.Key}
	beside := service.Event{Name: "beside", Key: "other"}
	wantKeyBlocked := func() {
		old.do("publish", behind, beside)
		old.await(beside.Name, func(h format3.History) bool { return h.Message.State == operator.Succeeded })
		wantOneEffectEach(t, []service.Event{beside}, d.readEffects())
	}
	store := d.metadata.(storage.Storage)
	op, err := operator.New(faultstore.Wrap(store, faultstore.Hooks{
		EndReservation: func(ctx context.Context, r storage.Reservation, requeue []storage.ID) ([]storage.ID, error) {
			wantKeyBlocked()
			return store.EndReservation(ctx, r, requeue)
		},
	}), operator.Config{})
	must(t, err)
	if r, err := op.RetryMatching(t.Context(), operator.Filter{Box: operator.Received, Key: failed.Key}, operator.Bulk{}); err != nil || r.Done != 1 {
		t.Fatalf("the retry gives %+v, %v", r, err)
	}
	want := []service.Event{beside, failed, behind}
	wantOneEffectEach(t, want, d.drain(len(want)))
	old.stop()
}

// testReservedRows has the retry of one version die while it has reserved a row. The other version restores the row
// when the retry's lease has ended, which releases the key.
func testReservedRows(t *testing.T, d *deployment, firstProgram, secondProgram string) {
	t.Helper()
	failed := d.failKey(firstProgram, "k")
	retry := launch(t, firstProgram, "retry", d.cfg)
	must(t, json.NewEncoder(retry.stdin).Encode(service.Command{Op: "reserve and exit", Args: []string{failed.Key}}))
	var reply service.Reply
	if retry.replies.Decode(&reply) == nil {
		t.Fatalf("the retry has survived: %s", reply.Error)
	}
	if row := launch(t, secondProgram, "reader", d.cfg).awaitReceived(failed, operator.Failed); !row.Held {
		t.Fatal("the reserved row does not block its key")
	}

	second := start(t, secondProgram, "second", d.cfg)
	behind := service.Event{Name: "behind", Key: failed.Key}
	second.do("publish", behind)
	wantOneEffectEach(t, []service.Event{behind}, d.drain(1))
	if second.awaitReceived(failed, operator.Failed).Held {
		t.Error("the restored row still blocks its key")
	}
	second.stop()
}

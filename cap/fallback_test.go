package cap_test

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/internal/faultstore"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/subscribe"
)

func TestEveryKindOfWorkIsDoneWithoutOptionalInterfaces(t *testing.T) {
	t.Parallel()
	for _, hide := range []faultstore.Interfaces{faultstore.Glancer, faultstore.Sharer, faultstore.EndNotifier, faultstore.Operator, faultstore.AllOptional} {
		t.Run(hide.String(), func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				j, publisher := newJournal(), newRig(t, cap.Options{})
				store := faultstore.Wrap(publisher.store, faultstore.Hooks{Hide: hide})
				r := publisher.again(t, cap.Options{Storage: store}, subscribe.To("t", j.handler)).start(t)
				elapse(5 * time.Second)
				addEveryKindOfWork(t, publisher)
				mustDo(t, r.InTx(t.Context(), func(ctx context.Context, tx cap.Tx) error { return r.Publish(ctx, tx, "t", "own") }))
				elapse(10 * time.Second)
				if got, want := j.sorted(), []string{"delayed", "keyed", "own", "plain", "unmatched"}; !slices.Equal(got, want) {
					t.Errorf("handled %q, want %q", got, want)
				}
				wantHealth(t, "running", r.Health(t.Context()), true, true, true)
			})
		})
	}
}

func TestWithoutSharerRowsStayWithTheirReceiver(t *testing.T) {
	t.Parallel()
	for hide, wantShared := range map[faultstore.Interfaces]bool{0: true, faultstore.Sharer: false} {
		synctest.Test(t, func(t *testing.T) {
			const n = 100
			j, base := newJournal(), newRig(t, cap.Options{})
			store := faultstore.Wrap(base.store, faultstore.Hooks{Hide: hide})
			r := base.again(t, cap.Options{Storage: store, Concurrency: 1}, subscribe.To("t", j.taking(time.Second))).start(t)
			publishNumbers(t, r, "t", n, 0)
			elapse(10 * time.Second)
			shared := slices.ContainsFunc(r.store.Records(storage.Inbox), func(rec *storage.Record) bool { return !rec.Final && rec.Owner == 0 })
			if shared != wantShared {
				t.Errorf("hiding %q: unowned rows exist: %t, want %t", hide, shared, wantShared)
			}
			elapse(n * time.Second)
			wantNumbers(t, j, n, 0)
		})
	}
}

package enginetest

import (
	"context"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/internal/testrig"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/subscribe"
)

func TestKeysWithoutAnOrderAreListedAsASetting(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		handle := testrig.NewJournal().Handler
		var log testrig.LockedBuffer
		r := testrig.Running(t, cap.Options{Logger: log.Logger(), HandlerTimeout: time.Minute},
			subscribe.To("keyed", handle, subscribe.Name("forgotten")),
			subscribe.To("keyed", handle, subscribe.Name("declared"), subscribe.Unordered()),
			subscribe.To("keyed", handle, subscribe.Name("ordered"), subscribe.Ordered()),
			subscribe.To("keyed", handle, subscribe.Broadcast(func(context.Context) {})),
			subscribe.To("keyless", handle))
		testrig.MustDo(t, r.Publish(t.Context(), cap.NoTx, "keyed", "", cap.WithKey("k")))
		testrig.MustDo(t, r.Publish(t.Context(), cap.NoTx, "keyless", ""))
		testrig.Elapse(10 * time.Second)

		h := r.Health(t.Context())
		if len(h.Settings) != 1 || !testrig.AnyHas(h.Settings, "forgotten", "subscribe.Unordered") {
			t.Errorf("settings: %q", h.Settings)
		}
		if !h.OK || !slices.Equal(h.Notes, h.Settings) || log.Has("WARN") {
			t.Errorf("reasons %q, notes %q, log:\n%s", h.Reasons, h.Notes, &log)
		}
		op, err := r.Operator()
		testrig.MustDo(t, err)
		instances, err := op.Instances(t.Context())
		testrig.MustDo(t, err)
		if got := operator.Settings(instances); len(got) != 1 {
			t.Errorf("operators see the settings %q", got)
		}
	})
}

func TestUnorderedContradictsAnOrder(t *testing.T) {
	t.Parallel()
	for i, order := range []subscribe.Option{subscribe.Ordered(), subscribe.OrderedWith("o"), subscribe.Sequential("o")} {
		if subscribe.To("t", testrig.NewJournal().Handler, order, subscribe.Unordered()).Validate() == nil {
			t.Errorf("order %d is accepted", i)
		}
	}
}

package enginetest

import (
	"context"
	"errors"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/internal/testrig"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/subscribe"
)

// This follows "Restoring a database" in docs/operating.md.
func TestReplayAfterARestore(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		opts    []cap.PublishOption
		shipped []string
	}{
		{nil, []string{"original", "restored", "corrected"}},
		{[]cap.PublishOption{cap.WithDerivedID("")}, []string{"original"}},
	} {
		synctest.Test(t, func(t *testing.T) {
			shipped, billed, orders := testrig.NewJournal(), testrig.NewJournal(), testrig.Running(t, cap.Options{})
			orders.Again(t, cap.Options{Storage: testrig.NewStore(), DefaultGroupName: "shipping"}, subscribe.To("paid", shipped.Handler)).Started(t)
			startBilling := func(store storage.Storage, run string) *testrig.Rig {
				return orders.Again(t, cap.Options{Storage: store, DefaultGroupName: "billing"}, subscribe.To("placed", func(ctx context.Context, _ int) error {
					billed.Add(run)
					return cap.Publish(ctx, nil, "paid", run, c.opts...)
				})).Started(t)
			}
			replay := func(r *testrig.Rig, f operator.Filter, group string) {
				op, err := r.Operator()
				testrig.MustDo(t, err)
				_, err = op.Replay(t.Context(), f, operator.Bulk{ConfirmReplay: true, ForGroup: group})
				testrig.MustDo(t, err)
				testrig.Elapse(time.Minute)
			}
			billing, backup := startBilling(testrig.NewStore(), "original"), testrig.NewStore()
			testrig.MustDo(t, orders.Publish(t.Context(), cap.NoTx, "placed", 1))
			testrig.Elapse(time.Minute)
			testrig.MustDo(t, billing.Stop(t.Context()))

			billing = startBilling(backup, "restored")
			replay(orders, operator.Filter{Box: operator.Published, Topic: "placed"}, "billing")
			testrig.MustDo(t, billing.Stop(t.Context()))

			replay(startBilling(backup, "corrected"), operator.Filter{Box: operator.Received, Group: "billing"}, "")
			billed.Want(t, "original", "restored", "corrected")
			shipped.Want(t, c.shipped...)
		})
	}
}

func TestWhatADerivedIDDependsOn(t *testing.T) {
	t.Parallel()
	const handledID = "019b7a10-0000-7000-8000-000000000001"
	type input struct {
		version, id, topic, name string
		opts                     []subscribe.Option
		batch                    bool
	}
	derive := func(change func(*input)) (id string) {
		in := input{id: handledID, topic: "out", name: "a"}
		change(&in)
		synctest.Test(t, func(t *testing.T) {
			sub := subscribe.To("t", func(ctx context.Context, _ int) error {
				return cap.Publish(ctx, cap.NoTx, in.topic, cap.NewID(), cap.WithDerivedID(in.name))
			}, in.opts...)
			if in.batch {
				sub = subscribe.ToBatch("t", func(ctx context.Context, _ []int) error {
					return cap.Publish(ctx, nil, in.topic, 1, cap.WithDerivedID(in.name), cap.WithCause(subscribe.BatchFromContext(ctx)[0]))
				})
			}
			r := testrig.Running(t, cap.Options{Version: in.version, AllowUnroutable: true}, sub)
			testrig.MustDo(t, r.Publish(t.Context(), cap.NoTx, "t", 1, cap.WithID(in.id)))
			testrig.Elapse(time.Second)
			id = r.Store.Records(storage.Outbox)[1].ID.String()
		})
		return id
	}
	const stored = "6162bf82-ff4d-8c31-be2e-ef89bb865467" // later releases must derive the same
	for name, change := range map[string]func(*input){
		"nothing": func(*input) {},
		"Version": func(in *input) { in.version = "v2" },
		"a batch": func(in *input) { in.batch = true },
	} {
		if id := derive(change); id != stored {
			t.Errorf("%s changes the id to %s", name, id)
		}
	}
	for name, change := range map[string]func(*input){
		"message":    func(in *input) { in.id = cap.NewID() },
		"topic":      func(in *input) { in.topic = "other" },
		"name":       func(in *input) { in.name = "b" },
		"group":      func(in *input) { in.opts = append(in.opts, subscribe.Group("other")) },
		"subscriber": func(in *input) { in.opts = append(in.opts, subscribe.Name("other")) },
	} {
		if derive(change) == stored {
			t.Errorf("another %s gives the same id", name)
		}
	}
}

func TestMisuseOfADerivedIDIsAnError(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		out := func(opts ...cap.PublishOption) cap.Outgoing {
			return cap.Outgoing{Topic: "out", Msg: "sent", Opts: opts}
		}
		refused := func(want string, err error) {
			if err == nil || !strings.Contains(err.Error(), want) || errors.Is(err, cap.ErrDuplicate) {
				t.Errorf("got %v, want %q", err, want)
			}
		}
		j, a := testrig.NewJournal(), cap.WithDerivedID("a")
		r := testrig.Running(t, cap.Options{Timers: true}, subscribe.To("out", j.Handler), subscribe.To("t", func(ctx context.Context, _ int) error {
			refused("its own name", cap.PublishMany(ctx, nil, out(a), out(a)))
			refused("excludes", cap.PublishMany(ctx, nil, out(a, cap.WithTimer("x"))))
			refused("excludes", cap.PublishMany(ctx, nil, out(a, cap.WithID(cap.NewID()))))
			refused("separate calls", cap.PublishMany(ctx, nil, out(a), out(cap.WithID(cap.NewID()))))
			refused("as a transaction", cap.PublishMany(ctx, 1, out(a)))
			err := cap.PublishMany(ctx, nil, out(a))
			refused("its own name", cap.PublishMany(ctx, nil, out(a)))
			return err
		}, subscribe.Name("t")), subscribe.ToBatch("t", func(ctx context.Context, _ []int) error {
			refused("WithCause", cap.PublishMany(ctx, nil, out(a)))
			return nil
		}, subscribe.Name("batch")))
		refused("context of a handler", r.PublishMany(t.Context(), cap.NoTx, out(a)))
		testrig.MustDo(t, r.Publish(t.Context(), cap.NoTx, "t", 1))
		testrig.Elapse(time.Second)
		j.Want(t, "sent")
	})
}

package enginetest

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/internal/testrig"
	"github.com/capbus/gocap/internal/bridge/handlercall"
	"github.com/capbus/gocap/internal/metadata"
	"github.com/capbus/gocap/subscribe"
)

func chargeOrder(context.Context, string) error { return nil }
func shipOrder(context.Context, string) error   { return nil }

func inTx(fn func(context.Context, string) error) func(context.Context, string) error {
	return handlercall.TxWrapper(fn, fn)
}

// In the stored formats up to 11, a program without DefaultGroupName has a group all the same, whose entry lists only topics.
func TestLeavingTheFormerDefaultGroupIsRefused(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		const former = "cap.queue.example.com/billing"
		r, sub := testrig.New(t, cap.Options{}), subscribe.To("order", chargeOrder)
		entry := metadata.KnownGroup{Name: former, Version: "v1", Topics: []string{"order"}}
		testrig.MustDo(t, metadata.Open[metadata.KnownGroup](r.Store, metadata.KnownGroups).Put(t.Context(), "old", entry, time.Hour))
		err := r.Again(t, cap.Options{DefaultGroupName: "billing"}, sub).Start(t.Context())
		if err == nil || !strings.Contains(err.Error(), `set DefaultGroupName to "`+former) {
			t.Fatalf("Start returned %v", err)
		}
		r.Again(t, cap.Options{DefaultGroupName: former}, sub).Started(t)
	})
}

func TestAnotherProgramsGroupIsNoFormerDefaultGroup(t *testing.T) {
	t.Parallel()
	for name, entry := range map[string]metadata.KnownGroup{
		"with a chosen name": {Name: "shipping", Topics: []string{"order"}},
		"with other topics":  {Name: "cap.queue.shipping", Topics: []string{"parcel"}},
		"of format 12":       {Name: "cap.queue.shipping", Topics: []string{"order"}, Program: "shipping"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				r := testrig.New(t, cap.Options{})
				entry.Version = "v1"
				testrig.MustDo(t, metadata.Open[metadata.KnownGroup](r.Store, metadata.KnownGroups).Put(t.Context(), "other", entry, time.Hour))
				r.Again(t, cap.Options{DefaultGroupName: "billing"}, subscribe.To("order", chargeOrder)).Started(t)
			})
		})
	}
}

func TestAChangeOfGroupIsRefused(t *testing.T) {
	t.Parallel()
	own := subscribe.Group("own")
	stays, before, after := subscribe.To("a", chargeOrder), subscribe.To("b", chargeOrder), subscribe.To("b", chargeOrder, own)
	for name, c := range map[string]struct {
		old, next release
		refused   bool
	}{
		"move":                               {release{stays, before}, release{stays, after}, true},
		"move of a new function":             {release{stays, before}, release{stays, subscribe.To("b", shipOrder, own)}, true},
		"into an existing group":             {release{stays, after}, release{stays, before}, true},
		"renamed group":                      {release{before}, release{after}, true},
		"renamed, with one more":             {release{before}, release{after, subscribe.To("c", shipOrder, own)}, true},
		"added group":                        {release{stays, before}, release{stays, before, after}, false},
		"another name":                       {release{stays, before}, release{stays, subscribe.To("b", chargeOrder, own, subscribe.Name("new"))}, false},
		"role with fewer topics":             {release{stays, before}, release{after}, true},
		"role with another wrapped function": {release{subscribe.To("b", inTx(chargeOrder))}, release{subscribe.To("b", inTx(shipOrder), own)}, true},
		"renamed, with a wrapped function":   {release{subscribe.To("b", inTx(chargeOrder))}, release{subscribe.To("b", inTx(chargeOrder), own)}, true},
		"role with another closure": {
			release{subscribe.To("b", func(context.Context, string) error { return nil })},
			release{subscribe.To("b", func(context.Context, string) error { return nil }, own)},
			true,
		},
		"role with other code": {release{before}, release{subscribe.To("b", shipOrder, own)}, true},
		"unrelated role":       {release{before}, release{subscribe.To("b", chargeOrder, own, subscribe.Unrelated("test"))}, false},
	} {
		for _, fate := range []string{"runs", "has stopped", "was killed"} {
			t.Run(name+"/the old instance "+fate, func(t *testing.T) {
				t.Parallel()
				synctest.Test(t, func(t *testing.T) {
					r := testrig.New(t, cap.Options{})
					opts, down := interruptible(r, cap.Options{})
					old := r.Again(t, opts, c.old...).Started(t)
					testrig.Elapse(10 * time.Second)
					if fate != "runs" {
						down.Store(fate == "was killed")
						_ = old.Stop(t.Context()) // it fails without the database
						testrig.Elapse(3 * 24 * time.Hour)
					}
					next := r.Again(t, cap.Options{}, c.next...)
					err := next.Start(t.Context())
					if (err != nil) != c.refused || err != nil && !strings.Contains(err.Error(), "OwnWorkers") {
						t.Fatalf("Start returned %v", err)
					}
					if err != nil {
						return
					}
					if notes := next.Health(t.Context()).Notes; len(notes) > 0 {
						t.Errorf("the notes are %q", notes)
					}
					testrig.MustDo(t, next.Stop(t.Context()))
				})
			})
		}
	}
}

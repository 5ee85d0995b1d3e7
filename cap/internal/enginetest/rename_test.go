package enginetest

import (
	"context"
	"fmt"
	"reflect"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/internal/testrig"
	"github.com/capbus/gocap/internal/metadata"
	"github.com/capbus/gocap/internal/metadata/groupdef"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/subscribe"
)

type release = []subscribe.Subscription

func on(topic string, opts ...subscribe.Option) subscribe.Subscription {
	return subscribe.To(topic, chargeOrder, opts...)
}

func TestRenamesAreRefusedAndRollbacksAreNot(t *testing.T) {
	t.Parallel()
	name, inOrder := subscribe.Name, subscribe.OrderedWith
	cache := subscribe.Broadcast(func(context.Context) {})
	for title, c := range map[string]struct {
		old, next release
		refusal   string
	}{
		"widened pattern":           {release{on("order.placed")}, release{on("order.*")}, `subscribe.Name("order.placed")`},
		"two renames and a pattern": {release{on("order.placed", name("charge")), on("order.*", name("mail"))}, release{on("order.#", name("a")), on("order.*", name("b"))}, "subscribe.Unrelated("},
		"renamed order":             {release{on("a", inOrder("x"))}, release{on("a", inOrder("y"))}, "keep the old name in subscribe.OrderedWith"},
		"renamed into an order":     {release{on("a", inOrder("x")), on("b")}, release{on("a", inOrder("x")), on("b", inOrder("x"), name("new"))}, `subscribe.Name("b")`},
		"renamed out of an order":   {release{on("a", inOrder("x")), on("b", inOrder("x"))}, release{on("a", inOrder("x")), on("b", name("new"))}, `subscribe.Name("b")`},
		"moved into an order":       {release{on("a")}, release{on("a", inOrder("x"), subscribe.Group("own"))}, `subscribe.Unrelated("test")`},
		"merged":                    {release{on("order.placed"), on("order.refunded")}, release{on("order.*", name("order.placed"))}, "docs/deploying.md#merging-subscriptions"},
		"merged within an order":    {release{on("a.b", inOrder("x")), on("a.c")}, release{on("a.*", inOrder("x"), name("a.b"))}, "#merging-subscriptions"},
		"merged out of an order":    {release{on("a.b"), on("a.c", inOrder("x"))}, release{on("a.*", name("a.b"))}, "#merging-subscriptions"},
		"takes another's topic":     {release{on("a"), on("b")}, release{on("b", name("a"))}, "#merging-subscriptions"},
		"split":                     {release{on("a.*")}, release{on("a.b", name("a.*")), on("a.c")}, "docs/deploying.md#splitting-a-subscription"},
		"split out of an order":     {release{on("a.*", inOrder("x"))}, release{on("a.b", inOrder("x")), on("a.c")}, "#splitting-a-subscription"},
		"hands its topic over":      {release{on("a")}, release{on("b", name("a")), on("a", name("new"))}, "#splitting-a-subscription"},

		"widened beside another":    {old: release{on("a.b"), on("a.c")}, next: release{on("a.*", name("a.b")), on("a.c")}},
		"widened over another role": {old: release{on("a.b"), on("a.c")}, next: release{on("a.*", name("a.b"), subscribe.Unrelated("a.c"))}},
		"a role widens once more":   {old: release{on("a.*"), on("a.c")}, next: release{on("#", name("a.*"))}},
		"a role joins an order":     {old: release{on("a.*"), on("a.c")}, next: release{on("a.c", inOrder("x"))}},
		"narrowed for another one":  {old: release{on("a.*")}, next: release{on("a.b", name("a.*")), on("a.c", subscribe.Unrelated("a.*"))}},
		"narrowed, and says so":     {old: release{on("a.*")}, next: release{on("a.b", name("a.*"), subscribe.Unrelated("a.c")), on("a.c")}},
		"narrowed beside a new one": {old: release{on("a.*")}, next: release{on("a.b", name("a.*")), on("#")}},
		"split within an order":     {old: release{on("a.*", inOrder("x"))}, next: release{on("a.b", inOrder("x")), on("a.c", inOrder("x"))}},
		"widened under its name":    {old: release{on("order.placed")}, next: release{on("order.*", name("order.placed"))}},
		"unrelated":                 {old: release{on("order.placed")}, next: release{on("order.*", subscribe.Unrelated("order.placed"))}},
		"added beside":              {old: release{on("order.placed")}, next: release{on("order.placed"), on("order.*")}},
		"canary that lacks one":     {old: release{on("order.placed"), on("order.*")}, next: release{on("order.*")}},
		"replaced by another topic": {old: release{on("a")}, next: release{on("b")}},
		"handlers form an order":    {old: release{on("a"), on("b")}, next: release{on("a", inOrder("x")), on("b", inOrder("x"))}},
		"a handler joins an order":  {old: release{on("a", inOrder("x"))}, next: release{on("a", inOrder("x")), on("b", inOrder("x"))}},
		"a handler leaves an order": {old: release{on("a", inOrder("x")), on("b", inOrder("x"))}, next: release{on("a", inOrder("x")), on("b")}},
		"widened within an order":   {old: release{on("a.b", inOrder("x"))}, next: release{on("a.*", inOrder("x"))}},
		"two roles with broadcasts": {old: release{on("a", cache, name("web"))}, next: release{on("a", cache, name("worker"))}},
		"broadcasts in two groups":  {old: release{on("a", cache)}, next: release{on("a", cache, subscribe.Group("own"))}},
		"one name for two topics":   {old: release{on("a", name("n"))}, next: release{subscribe.To("b", shipOrder, name("n"), subscribe.Group("own"))}},
	} {
		for _, oldRuns := range []bool{true, false} {
			t.Run(fmt.Sprintf("%s, the old release runs: %t", title, oldRuns), func(t *testing.T) {
				t.Parallel()
				synctest.Test(t, func(t *testing.T) {
					r := onBroker(t, cap.Options{})
					old := beside(t, r, c.old...).Started(t)
					if !oldRuns {
						testrig.MustDo(t, old.Stop(t.Context()))
						testrig.Elapse(30 * 24 * time.Hour)
					}
					if c.refusal != "" {
						wantRefusal(t, beside(t, r, c.next...), c.refusal)
						return
					}
					next := beside(t, r, c.next...).Started(t)
					testrig.MustDo(t, old.Stop(t.Context()))
					testrig.Elapse(2 * time.Minute)
					testrig.MustDo(t, old.Start(t.Context()))
					testrig.MustDo(t, next.Stop(t.Context()))
					testrig.Elapse(2 * time.Minute)
					testrig.MustDo(t, next.Start(t.Context()))
				})
			})
		}
	}
}

// wantRefusal also checks that the refused bus leaves no trace.
func wantRefusal(t *testing.T, r *testrig.Rig, remedy string) {
	t.Helper()
	stored := func() (all []storage.Entry) {
		for _, kind := range []string{groupdef.Kind, metadata.Instances, metadata.KnownGroups} {
			entries, err := r.Store.Entries(t.Context(), storage.EntryQuery{Kind: kind, Limit: 100})
			testrig.MustDo(t, err)
			all = append(all, entries...)
		}
		return all
	}
	synctest.Wait()
	before := stored()
	err := r.Start(t.Context())
	if err == nil {
		testrig.MustDo(t, r.Stop(t.Context()))
	}
	if err == nil || !strings.Contains(err.Error(), remedy) {
		t.Fatalf("Start returned %v, want %s", err, remedy)
	}
	if !reflect.DeepEqual(before, stored()) {
		t.Error("the refused bus has changed the metadata")
	}
}

func TestNewVersionKeepsTheNamesOfTheOldOne(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		old := stoppedWith(t, []string{"m"}, subscribe.To("order.placed", alwaysFails))
		j, opts := testrig.NewJournal(), cap.Options{Version: "v2", AlsoVersions: []string{"v1"}}
		wantRefusal(t, old.Again(t, opts, subscribe.To("order.*", j.Handler)), `subscribe.Name("order.placed")`)
		old.Again(t, opts, subscribe.To("order.*", j.Handler, subscribe.Name("order.placed"))).Started(t)
		testrig.Elapse(2 * time.Minute)
		j.Want(t, "m")
	})
}

func TestRolesWithTheirOwnDefaultGroupsShareATopic(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		billing := testrig.Running(t, cap.Options{DefaultGroupName: "billing"}, subscribe.To("order", chargeOrder))
		billing.Again(t, cap.Options{DefaultGroupName: "shipping"}, subscribe.To("order", shipOrder)).Started(t)
		wantRefusal(t, billing.Again(t, cap.Options{DefaultGroupName: "charges"}, subscribe.To("order", chargeOrder)), "has had it in group billing")
	})
}

package control

import (
	"reflect"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/storage"
)

func TestASlowRecountLeavesTheRemainingSubscriptionsCrowded(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		large := storage.LineCount{State: storage.StateScheduled, Subscriber: "large", Rows: 10}
		small := storage.LineCount{State: storage.StateScheduled, Subscriber: "small", Rows: 1}
		states := []storage.StateCount{{State: storage.StateScheduled, Rows: 10, More: true}}
		first := storage.Counts{States: states, Lines: []storage.LineCount{large}}
		r := NewRecount(storage.CountQuery{Most: 10}, first)
		if r.Skips("", "small") {
			t.Fatal("the recount has given up at once")
		}
		r.Add(small)
		time.Sleep(maxRecountTime + time.Second)
		if !r.Skips("", "large") || !r.Skips("", "hidden") {
			t.Fatal("the recount has no time limit")
		}
		want := storage.Counts{
			States: states, Lines: []storage.LineCount{large, small},
			Crowded: []storage.SubscriptionName{{Subscriber: "large"}, {Subscriber: "hidden"}},
		}
		if got := r.Apply(first); !reflect.DeepEqual(got, want) {
			t.Errorf("got %+v, want %+v", got, want)
		}
	})
}

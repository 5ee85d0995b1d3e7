package control

import (
	"reflect"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/storage"
)

func TestASlowRecountLeavesTheFirstCount(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		first := storage.Counts{
			States: []storage.StateCount{{State: storage.StateScheduled, Rows: 10, More: true}},
			Lines:  []storage.LineCount{{State: storage.StateScheduled, Subscriber: "large", Rows: 10}},
		}
		r := NewRecount(storage.CountQuery{Most: 10}, first)
		if r.GivesUp() {
			t.Fatal("the recount has given up at once")
		}
		r.Add(storage.LineCount{State: storage.StateScheduled, Subscriber: "small", Rows: 1})
		time.Sleep(maxRecountTime + time.Second)
		if !r.GivesUp() {
			t.Fatal("the recount has no time limit")
		}
		want := first
		want.Crowded = []storage.SubscriptionName{{}}
		if got := r.Apply(first); !reflect.DeepEqual(got, want) {
			t.Errorf("got %+v, want %+v", got, want)
		}
	})
}

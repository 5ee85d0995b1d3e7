package bustest_test

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/subscribe"
)

type handlers struct {
	subscribe.Class `cap:"product,group=coupon,interval=1m,concurrency=2"`

	Deleted subscribe.On[string] `cap:"deleted,concurrency=4,timeout=5s,retries=3"`
	Priced  subscribe.On[string] `cap:"price.*,name=prices,group=price,ordered"`
	Plain   subscribe.On[int]    `cap:"plain"`
}

func newHandlers(t *tally) *handlers {
	return &handlers{
		Deleted: t.handler("deleted "), Priced: t.handler("priced "),
		Plain: func(_ context.Context, n int) error { t.add(fmt.Sprint("plain ", n)); return nil },
	}
}

func TestTaggedHandlersHandle(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var seen tally
		var trace []string
		subs, err := subscribe.Tagged(newHandlers(&seen), subscribe.With(tracing(&trace, "mw")))
		if err != nil {
			t.Fatal(err)
		}
		r := running(t, nil, subs...)
		r.send("product.deleted", "1", `"a"`)
		r.send("product.price.up", "2", `"b"`)
		r.send("product.plain", "3", `7`)
		elapse(time.Second)
		for _, what := range []string{"deleted a", "priced b", "plain 7"} {
			if seen.of(what) != 1 {
				t.Errorf("%q handled %d times", what, seen.of(what))
			}
		}
		for _, rec := range r.records() {
			want := map[string]string{"1": "coupon product.deleted", "2": "price prices", "3": "coupon product.plain"}[rec.MessageID]
			if got := rec.Group + " " + rec.Subscriber; got != want {
				t.Errorf("row of %s: %s, want %s", rec.Topic, got, want)
			}
		}
		if len(trace) != 6 {
			t.Errorf("middleware given to Tagged saw %v", trace)
		}
	})
}

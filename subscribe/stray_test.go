package subscribe_test

import (
	"context"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/internal/faultstore"
	"github.com/capbus/gocap/internal/ids"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
)

// wantOneCallbackEach checks that there was one for each of n messages.
func (r *rig) wantOneCallbackEach(n int) {
	r.t.Helper()
	made := map[string]int{}
	for _, f := range r.callbacks() {
		made[f.m.ID]++
	}
	if len(made) != n || len(r.callbacks()) != n {
		r.t.Errorf("%d callbacks for %d messages, want one for each of %d", len(r.callbacks()), len(made), n)
	}
}

// More messages of a removed subscription end than callbacks can wait for: those
// that had to go back to the table belong to no lane that is looked through.
func TestSlowCallbacksOfWhatNobodyServesAreAllMade(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var seen tally
		first := newRig(t, shared{}, nil, subscribe.To("t", func(context.Context, string) error { return subscribe.Snooze(time.Minute) }, subscribe.Name("removed")))
		stop := first.startUntil()
		const all = 200
		for i := range all {
			first.send("t", fmt.Sprint(i), `"m"`)
		}
		elapse(time.Second)
		stop()
		second := newRig(t, shared{first.store, first.queue}, func(c *subscribe.ConsumerConfig) {
			c.UnhandledAfter, c.AdoptInterval = time.Minute, time.Second
			made := c.Callback
			c.Callback = func(ctx context.Context, rec *storage.Record, m *transport.Message) {
				made(ctx, rec, m)
				pause(time.Second)
			}
		}, subscribe.To("other", seen.handler(""))).start()
		elapse(10 * time.Minute)
		second.wantOneCallbackEach(all)
	})
}

// Messages that cannot be handled come in a flood, while a callback hangs: they are
// not all in memory, and none is forgotten.
func TestAFloodOfFaultsWaitsInTheTable(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		release := make(chan struct{})
		var seen tally
		r := running(t, func(c *subscribe.ConsumerConfig) {
			made := c.Callback
			c.Callback = func(ctx context.Context, rec *storage.Record, m *transport.Message) {
				made(ctx, rec, m)
				<-release
			}
		}, subscribe.To("t", seen.handler("")))
		synctest.Wait()
		const all = 1000
		for i := range all {
			r.inject("", fmt.Sprint(i), "x")
		}
		elapse(10 * time.Second)
		if n := r.consumer.InWork(); n > 101 || len(r.records()) != all {
			t.Errorf("%d messages in memory, %d in the table", n, len(r.records()))
		}
		close(release)
		elapse(time.Minute)
		r.wantOneCallbackEach(all)
	})
}

// A row that matches but cannot be split, for whatever reason, is old at some time.
func TestARowThatCannotBeSplitHoldsUpNoOther(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var seen tally
		r := newRig(t, shared{}, nil, subscribe.To("known", seen.handler("")))
		unmatched := func(name string) {
			m, err := r.store.Join(t.Context(), storage.Instance{Box: storage.Inbox, Version: "v1", Lease: time.Second})
			if err == nil {
				_, err = m.Accept(t.Context(), &storage.Record{ID: ids.New(), Version: "v1", Group: "test", Topic: "new." + name, MessageID: name, Body: []byte(`"m"`)})
			}
			if err != nil {
				t.Fatal(err)
			}
		}
		unmatched("bad")
		newRig(t, shared{r.store, r.queue}, func(c *subscribe.ConsumerConfig) {
			c.UnhandledAfter = time.Minute
			c.Storage = faultstore.Wrap(c.Storage, faultstore.Hooks{
				Split: func(ctx context.Context, m faultstore.Member, row *storage.Record, into records) (records, error) {
					if row.Topic == "new.bad" {
						return nil, errFull
					}
					return m.Split(ctx, row, into...)
				},
			})
		}, subscribe.To("new.*", seen.handler(""))).start()
		for range 3 {
			elapse(2 * time.Minute)
			unmatched(fmt.Sprint("good", seen.of(`m`)))
		}
		elapse(time.Minute)
		if n := seen.of("m"); n != 3 {
			t.Errorf("%d of 3 messages beside it were handled", n)
		}
	})
}

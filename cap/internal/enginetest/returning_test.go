package enginetest

import (
	"context"
	"errors"
	"fmt"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/internal/testrig"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/subscribe"
)

func TestOthersContinueBesideASubscriptionThatReturnsAndFinishesLittle(t *testing.T) {
	t.Parallel()
	const limit, found = 50, 150
	for title, fails := range map[string]bool{"failing": true, "slow": false} {
		t.Run(title, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				r, j := onBroker(t, cap.Options{MaxInboxBacklog: limit, MaxOrderedBacklog: limit}), testrig.NewJournal()
				measured := make(chan struct{})
				handle := func(context.Context, string) error {
					if fails {
						return errors.New("down")
					}
					select {
					case <-time.After(20 * time.Second):
					case <-measured:
					}
					return nil
				}
				charge := subscribe.To("order", j.Handler, subscribe.Name("charge"))
				mail := subscribe.To("order", handle, subscribe.Name("mail"), subscribe.Ordered(), subscribe.OwnWorkers())
				haveRun(t, r, charge, mail)
				var sent []string
				publish := func(bus *testrig.Rig, n int) {
					for range n {
						sent = append(sent, fmt.Sprint(len(sent)))
						testrig.MustDo(t, bus.Publish(t.Context(), cap.NoTx, "order", sent[len(sent)-1], cap.WithKey("k")))
						testrig.Elapse(time.Second)
					}
					testrig.Elapse(10 * time.Second)
				}
				without := beside(t, r, charge).Started(t)
				publish(without, found)
				returned := beside(t, r, charge, mail).Started(t)
				testrig.MustDo(t, without.Stop(t.Context()))
				publish(returned, limit-10)
				j.Want(t, sent...)

				publish(returned, limit)
				unfinished := 0
				for _, rec := range r.Store.Records(storage.Inbox) {
					if rec.Subscriber == "mail" && !rec.Final {
						unfinished++
					}
				}
				if unfinished > found+limit+limit/2 {
					t.Errorf("the backlog has grown from %d to %d", found, unfinished)
				}
				close(measured)
				testrig.Elapse(time.Minute)
			})
		})
	}
}

package enginetest

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/internal/testrig"
	"github.com/capbus/gocap/storage/memstore"
	"github.com/capbus/gocap/subscribe"
)

// pooledStore has a limit on its transactions.
type pooledStore struct {
	*memstore.Store

	slots int
}

func (s pooledStore) MaxTx() int { return s.slots }

func TestSpareWorkersLeaveHalfOfThePool(t *testing.T) {
	t.Parallel()
	for _, inTx := range []bool{true, false} {
		synctest.Test(t, func(t *testing.T) {
			workers := testrig.New(t, cap.Options{}).Options().Concurrency
			half, started, unlock := workers+7, testrig.NewJournal(), make(chan struct{})
			topics := testrig.Names("t", 3*half)
			var subs []subscribe.Subscription
			for _, topic := range topics {
				subs = append(subs, subscribe.To(topic, func(ctx context.Context, body string) (err error) {
					if inTx {
						_, err = cap.TxFromContext(ctx)
					}
					started.Add(body)
					<-unlock
					return err
				}))
			}
			r := testrig.Running(t, cap.Options{Storage: pooledStore{testrig.NewStore(), 2 * half}}, subs...)
			want := half
			if !inTx {
				want += workers
			}
			for round := range 2 { // the second shows that the first has returned its share
				for _, topic := range topics {
					testrig.MustDo(t, r.Publish(t.Context(), cap.NoTx, topic, topic))
				}
				testrig.Elapse(10 * time.Second)
				if n := len(started.All()) - round*len(topics); n != want {
					t.Errorf("in a transaction: %t; %d handlers run, want %d", inTx, n, want)
				}
				for range topics {
					unlock <- struct{}{}
				}
				testrig.Elapse(10 * time.Second)
			}
		})
	}
}

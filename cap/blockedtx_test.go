package cap_test

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/memstore"
	"github.com/capbus/gocap/subscribe"
)

// probedStore binds transactions that do not announce their end, like a *sql.Tx.
type probedStore struct{ *memstore.Store }

func (probedStore) Bind(tx any) (storage.Writer, error) { return tx.(*probedTx), nil }

type probedTx struct {
	storage.Writer

	ended func() bool
}

func (tx *probedTx) Ended() bool { return tx.ended() }
func (tx *probedTx) TxKey() any  { return tx }

// Asking a cancelled *sql.Tx whether it has ended blocks while its statement runs.
func TestBlockedTransactionsDelayNoOtherMessage(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		j, base, statement := newJournal(), newRig(t, cap.Options{}), make(chan struct{})
		defer close(statement)
		r := base.again(t, cap.Options{Storage: probedStore{base.store}}, subscribe.To("t", j.handler)).start(t)
		synctest.Wait()
		for range 100 {
			blocked := &probedTx{r.begin(t.Context(), t), func() bool { <-statement; return true }}
			mustDo(t, r.Publish(t.Context(), blocked, "t", "cancelled"))
		}
		var committed atomic.Bool
		tx := r.begin(t.Context(), t)
		mustDo(t, r.Publish(t.Context(), &probedTx{tx, committed.Load}, "t", "committed"))
		elapse(time.Millisecond)
		mustDo(t, tx.Commit())
		committed.Store(true)
		elapse(10 * time.Millisecond)
		j.want(t, "committed")
		mustDo(t, r.Stop(t.Context()))
	})
}

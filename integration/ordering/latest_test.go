package ordering

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/pgxstore"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport/memqueue"
)

const versions = 12

// product is a key whose handler runs once for each result that the test sends.
type product struct {
	*testing.T

	operator *operator.Operator
	calls    harness.Journal
	results  chan error
}

// newProduct returns during the call for version 1, when all later versions are in the inbox.
func newProduct(t *testing.T, store storage.Storage, usesTx bool, keepOnlyIDs time.Duration) *product {
	t.Helper()
	p := &product{T: t, results: make(chan error, 10)}
	sub := harness.Subscribe("product", func(ctx context.Context, version string) error {
		p.calls.Add(version)
		select {
		case err := <-p.results:
			if err == nil && usesTx {
				_, err = cap.TxFromContext(ctx)
			}
			return err
		case <-t.Context().Done():
			return t.Context().Err()
		}
	}, subscribe.Ordered(), subscribe.LatestOnly())
	bus := harness.StartBus(t, store, memqueue.New(memqueue.Config{}), harness.WithSubscriptions(sub), func(o *cap.Options) {
		o.KeepOnlyIDsFor = keepOnlyIDs
		o.KeyRun = versions
	})
	var err error
	p.operator, err = bus.Operator()
	harness.Must(t, err)
	changes := make([]cap.Outgoing, versions)
	for i := range changes {
		changes[i] = cap.Outgoing{Topic: "product", Msg: strconv.Itoa(i + 1), Opts: []cap.PublishOption{cap.WithKey("lamp")}}
	}
	harness.Must(t, bus.PublishMany(t.Context(), cap.NoTx, changes[0]))
	p.calls.Wait(t, 1)
	harness.Must(t, bus.PublishMany(t.Context(), cap.NoTx, changes[1:]...))
	testwait.Eventually(t, "all versions are received", func() bool { return len(p.inbox()) == versions })
	return p
}

func (p *product) inbox() []*operator.Message {
	p.Helper()
	l, err := p.operator.List(p.Context(), operator.Filter{Box: operator.Received}, operator.Page{Oldest: true, Limit: versions})
	harness.Must(p, err)
	return l.Messages
}

// finish lets all further calls succeed, and returns the inbox once its first rows have succeeded.
func (p *product) finish(rows int) []*operator.Message {
	p.Helper()
	close(p.results)
	testwait.Eventually(p, "the versions have ended", func() bool {
		return !slices.ContainsFunc(p.inbox()[:rows], func(m *operator.Message) bool { return m.State != operator.Succeeded })
	})
	return p.inbox()
}

// eachStorage runs a test on every storage, with handlers that use the inbox transaction and that do not.
func eachStorage(t *testing.T, test func(t *testing.T, store storage.Storage, usesTx bool)) {
	t.Helper()
	both := func(t *testing.T, open func() storage.Storage) {
		t.Helper()
		for _, usesTx := range []bool{false, true} {
			store := open()
			t.Run("transaction "+strconv.FormatBool(usesTx), func(t *testing.T) { test(t, store, usesTx) })
		}
	}
	harness.EachDatabase(t, func(t *testing.T, kind string) {
		t.Helper()
		both(t, func() storage.Storage { return harness.OpenAnyStore(t, kind, harness.NewDSN(t, kind), 0) })
	})
	t.Run("pgx", func(t *testing.T) {
		t.Parallel()
		both(t, func() storage.Storage {
			pool, err := pgxpool.New(context.WithoutCancel(t.Context()), harness.NewPostgres(t))
			harness.Must(t, err)
			t.Cleanup(pool.Close)
			store := pgxstore.New(pool, pgxstore.Config{})
			t.Cleanup(func() { harness.Must(t, store.Close()) })
			return store
		})
	})
}

// A call may come before the last when the instance is sharing the waiting rows, so the tests do not count calls.
func TestLatestOnlyMarksWhatItSkips(t *testing.T) {
	t.Parallel()
	for _, keepOnlyIDs := range []time.Duration{0, 48 * time.Hour} {
		t.Run("only ids for "+keepOnlyIDs.String(), func(t *testing.T) {
			t.Parallel()
			eachStorage(t, func(t *testing.T, store storage.Storage, usesTx bool) {
				t.Helper()
				p := newProduct(t, store, usesTx, keepOnlyIDs)
				p.results <- nil
				p.results <- errors.New("the index is down")
				rows := p.finish(versions)
				succeeded := slices.Delete(p.calls.Entries(), 1, 2)
				for i, m := range rows {
					if m.Replaced == slices.Contains(succeeded, strconv.Itoa(i+1)) || m.Compacted != (keepOnlyIDs > 0) {
						t.Fatalf("after the successes of %q, version %d is %+v", succeeded, i+1, m)
					}
				}
				skipped := slices.IndexFunc(rows, func(m *operator.Message) bool { return m.Replaced })
				if skipped < 0 || succeeded[len(succeeded)-1] != strconv.Itoa(versions) {
					t.Fatalf("the successes were those of %q", succeeded)
				}
				if keepOnlyIDs == 0 {
					p.wantHandledAfterRequeue(skipped)
				}
			})
		})
	}
}

func (p *product) wantHandledAfterRequeue(row int) {
	p.Helper()
	_, err := p.operator.Requeue(p.Context(), operator.Received, p.inbox()[row].ID)
	harness.Must(p, err)
	testwait.Eventually(p, "the message has succeeded itself", func() bool {
		m := p.inbox()[row]
		return m.State == operator.Succeeded && !m.Replaced
	})
}

func TestLatestOnlySkipsNothingWithoutTheSuccess(t *testing.T) {
	t.Parallel()
	eachStorage(t, func(t *testing.T, store storage.Storage, usesTx bool) {
		t.Helper()
		p := newProduct(t, store, usesTx, 0)
		for n := 1; p.calls.Count(strconv.Itoa(versions)) == 0; n++ {
			p.results <- nil
			p.calls.Wait(t, n+1)
		}
		_, err := p.operator.GiveUp(t.Context(), operator.Received, p.inbox()[versions-1].ID)
		harness.Must(t, err)
		if m := p.finish(versions - 1)[versions-2]; m.Replaced {
			t.Errorf("the last version that is left was skipped: %+v", m)
		}
	})
}

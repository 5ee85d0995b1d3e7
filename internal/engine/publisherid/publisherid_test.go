package publisherid_test

import (
	"context"
	"math/rand/v2"
	"slices"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/internal/engine/publisherid"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/memstore"
)

// distant delays the calls of one instance.
type distant struct {
	storage.Metadata

	random *rand.Rand
}

func (d distant) travel() { time.Sleep(time.Duration(d.random.IntN(100)) * time.Millisecond) }

func (d distant) PutEntry(ctx context.Context, e storage.Entry, ttl time.Duration) error {
	d.travel()
	defer d.travel()
	return d.Metadata.PutEntry(ctx, e, ttl)
}

func (d distant) Entries(ctx context.Context, q storage.EntryQuery) ([]storage.Entry, error) {
	d.travel()
	defer d.travel()
	return d.Metadata.Entries(ctx, q)
}

func TestInstancesThatStartTogetherGetOneID(t *testing.T) {
	t.Parallel()
	for seed := range uint64(30) {
		synctest.Test(t, func(t *testing.T) {
			store, begun := memstore.New(memstore.Config{}), time.Now()
			ids := make([]string, 2+2*seed)
			var starting sync.WaitGroup
			for i := range ids {
				starting.Go(func() {
					random := rand.New(rand.NewPCG(seed, uint64(i))) //nolint:gosec // the delays must repeat with the seed
					var err error
					if ids[i], err = publisherid.Load(t.Context(), distant{store, random}); err != nil {
						t.Errorf("seed %d: %v", seed, err)
					}
				})
			}
			starting.Wait()
			if distinct := slices.Compact(ids); len(distinct) != 1 || len(distinct[0]) != publisherid.Length || time.Since(begun) > 5*time.Second {
				t.Errorf("seed %d: the ids are %q after %s", seed, distinct, time.Since(begun))
			}
		})
	}
}

func TestClaimOfACrashedInstanceExpires(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		store := memstore.New(memstore.Config{})
		if err := store.PutEntry(t.Context(), storage.Entry{Kind: "publisher-claim", Name: "0", Value: []byte("{}")}, 5*time.Second); err != nil {
			t.Fatal(err)
		}
		if id, err := publisherid.Load(t.Context(), store); err != nil || id == "" {
			t.Errorf("got %q, %v", id, err)
		}
	})
}

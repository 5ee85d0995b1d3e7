package publisherid_test

import (
	"context"
	"math/rand/v2"
	"slices"
	"strconv"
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

func (d distant) travel() { time.Sleep(time.Duration(d.random.IntN(3000)) * time.Millisecond) }

func (d distant) PutEntry(ctx context.Context, e storage.Entry, ttl time.Duration) error {
	d.travel()
	defer d.travel()
	return d.Metadata.PutEntry(ctx, e, ttl)
}

func (d distant) SwapEntry(ctx context.Context, e storage.Entry, old []byte) (bool, error) {
	d.travel()
	defer d.travel()
	return d.Metadata.SwapEntry(ctx, e, old)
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
					if ids[i], err = publisherid.Load(t.Context(), distant{store, random}, strconv.Itoa(i)); err != nil {
						t.Errorf("seed %d: %v", seed, err)
					}
				})
			}
			starting.Wait()
			if distinct := slices.Compact(ids); len(distinct) != 1 || len(distinct[0]) != publisherid.Length {
				t.Errorf("seed %d: the ids are %q after %s", seed, distinct, time.Since(begun))
			}
		})
	}
}

func TestIDFollowsTheServiceToNewTables(t *testing.T) {
	t.Parallel()
	load := func(store storage.Metadata, service string) string {
		t.Helper()
		id, err := publisherid.Load(t.Context(), store, service)
		if err != nil || len(id) != publisherid.Length {
			t.Fatalf("got %q, %v", id, err)
		}
		return id
	}
	old := memstore.New(memstore.Config{})
	id := load(old, "shop")
	if moved := load(memstore.New(memstore.Config{}), "shop"); moved != id {
		t.Errorf("the id %s has become %s", id, moved)
	}
	if renamed := load(old, "store"); renamed != id {
		t.Errorf("the stored id %s has become %s", id, renamed)
	}
	if load(memstore.New(memstore.Config{}), "billing") == id {
		t.Error("another service has the same id")
	}
}

package shards_test

import (
	"context"
	"errors"
	"testing"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/idempotency/gormtracker"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/storage/gormstore"
)

// This is the recipe for hundreds of tenant databases in docs/sharding.md. Each message fails once before the
// tenant's commit and once after it, as a crash between the two commits would make it.
func TestTrackersGiveOneEffectInEachTenantDatabase(t *testing.T) {
	t.Parallel()
	testenv.Slow(t)
	type tenant struct {
		store   *gormstore.Store
		tracker *gormtracker.Tracker
		bus     *cap.Bus
	}
	rabbit, tenants := harness.NewRabbit(t), map[string]tenant{}
	options := func(o *cap.Options) {
		rabbit.Options(o)
		o.TenantHeader = "tenant"
	}
	for _, name := range []string{"a", "b", "c"} {
		store := harness.NewStore(t, "postgres")
		own := tenant{store, gormtracker.New(store.DB(), gormtracker.Config{}), harness.NewBus(t, store, nil, options)}
		harness.Must(t, errors.Join(own.bus.Migrate(t.Context()), own.tracker.Migrate(t.Context()), store.DB().Exec("CREATE TABLE charges (id text)").Error))
		tenants[name] = own
	}
	bill := func(ctx context.Context, id string) error {
		own := tenants[cap.TenantFromContext(ctx)]
		info, _ := cap.InfoFromContext(ctx)
		failIn := func(attempt int) error {
			if info.Attempt == attempt {
				return errors.New("interrupted")
			}
			return nil
		}
		return errors.Join(own.tracker.Once(ctx, info.Group+"/"+info.Subscriber+"/"+info.Message.ID, func(ctx context.Context) error {
			tx, _ := gormtracker.TxFromContext(ctx)
			return errors.Join(tx.Exec("INSERT INTO charges VALUES (?)", id).Error, own.bus.Publish(ctx, tx, "charged", id), failIn(1))
		}), failIn(2))
	}
	var charged harness.Journal
	central := harness.NewStore(t, "postgres")
	bus := harness.StartBus(t, central, nil, options, harness.WithSubscriptions(harness.Subscribe("order", bill), harness.Subscribe("charged", charged.Handle)))
	var all []string
	for name, own := range tenants {
		harness.StartBus(t, own.store, nil, options, func(o *cap.Options) { o.EngineConnections = 1 }) // the relay
		for _, id := range []string{name + "1", name + "2"} {
			harness.Must(t, bus.Publish(cap.ContextWithTenant(t.Context(), name), cap.NoTx, "order", id))
			all = append(all, id)
		}
	}
	charged.WaitFor(t, all)
	harness.WaitIdle(t, central.DB())
	for name, own := range tenants {
		harness.SameElements(t, harness.Strings(t, own.store.DB(), "SELECT id FROM charges"), []string{name + "1", name + "2"})
		if n := harness.Int(t, own.store.DB(), "SELECT count(*) FROM cap_published"); n != 2 {
			t.Errorf("tenant %s has published %d messages, want 2", name, n)
		}
	}
}

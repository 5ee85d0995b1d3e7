package tx

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"gorm.io/gorm"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/saga"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport/memqueue"
)

// These tests run the examples of docs/tenants.md.

// waitHandled waits until n messages are finished, all of them in their first attempt.
func waitHandled(t *testing.T, store *gormstore.Store, n int) {
	t.Helper()
	testwait.Eventually(t, "the messages are handled", func() bool {
		return harness.Int(t, store.DB(), "SELECT count(*) FROM cap_received WHERE expires_at IS NOT NULL OR retries > 0") >= n
	})
	if failed := harness.Strings(t, store.DB(), "SELECT last_error FROM cap_received WHERE retries > 0 OR status <> 2"); len(failed) > 0 {
		t.Fatalf("attempts failed: %q", failed)
	}
}

func withTenantHeader(o *cap.Options) { o.TenantHeader = "tenant" }

// asTenant is middleware that prepares the inbox transaction for the message's tenant.
func asTenant(enter func(tx *gorm.DB, tenant string) error) func(*cap.Options) {
	return func(o *cap.Options) {
		o.Middleware = []subscribe.Middleware{func(next subscribe.Handler) subscribe.Handler {
			return subscribe.HandlerFunc(gormstore.Handle(func(ctx context.Context, tx *gorm.DB, m *cap.Message) error {
				if err := enter(tx, m.Headers["tenant"]); err != nil {
					return err
				}
				return next.Handle(ctx, m)
			}))
		}}
	}
}

// publishAs publishes an order in a tenant's transaction.
func publishAs(t *testing.T, bus *cap.Bus, db *gorm.DB, tenant string, enter func(tx *gorm.DB, tenant string) error) {
	t.Helper()
	harness.Must(t, db.Transaction(func(tx *gorm.DB) error {
		if err := enter(tx, tenant); err != nil {
			return err
		}
		return bus.Publish(t.Context(), tx, "order.placed", harness.Order{ID: tenant + "-1"}, cap.WithHeader("tenant", tenant), cap.WithKey(tenant+"/1"))
	}))
}

func TestColumnPerTenant(t *testing.T) {
	t.Parallel()
	store := harness.NewStore(t, "sqlite")
	harness.Must(t, store.DB().Exec("CREATE TABLE invoices (tenant text, id text)").Error)
	bus := harness.StartBus(t, store, memqueue.New(memqueue.Config{}), withTenantHeader, harness.WithSubscriptions(
		harness.Subscribe("order.placed", gormstore.Handle(func(ctx context.Context, tx *gorm.DB, o harness.Order) error {
			return tx.Exec("INSERT INTO invoices VALUES (?, ?)", cap.TenantFromContext(ctx), o.ID).Error
		}))))
	for _, tenant := range []string{"acme", "zeta"} {
		ctx := cap.ContextWithTenant(t.Context(), tenant)
		harness.Must(t, bus.Publish(ctx, cap.NoTx, "order.placed", harness.Order{ID: tenant + "-1"}, cap.WithKey(tenant+"/1")))
	}
	waitHandled(t, store, 2)
	harness.SameElements(t, harness.Strings(t, store.DB(), "SELECT tenant || ' ' || id FROM invoices"), []string{"acme acme-1", "zeta zeta-1"})
}

func enterSchema(tx *gorm.DB, tenant string) error {
	return tx.Exec("SELECT set_config('search_path', ?, true)", pgx.Identifier{tenant}.Sanitize()).Error
}

// One tenant has copies of the bus's tables, as a tool that migrates every schema leaves them.
func TestSchemaPerTenant(t *testing.T) {
	t.Parallel()
	dsn := harness.WithSetting(t, harness.NewPostgres(t), "search_path", "bus")
	harness.ExecPostgres(t, dsn, "CREATE SCHEMA bus; CREATE SCHEMA acme CREATE TABLE effects (id text); CREATE SCHEMA zeta CREATE TABLE effects (id text)")
	copies := harness.OpenStore(t, "postgres", harness.WithSetting(t, dsn, "search_path", "acme"), 2)
	harness.Must(t, copies.Migrate(t.Context()))
	store := harness.OpenStore(t, "postgres", dsn, 6)
	bus := harness.StartBus(t, store, memqueue.New(memqueue.Config{}), harness.WithSubscriptions(harness.RecordEffects()), asTenant(enterSchema))
	publishAs(t, bus, store.DB(), "acme", enterSchema)
	publishAs(t, bus, store.DB(), "zeta", enterSchema)
	// This publisher has not used its store before.
	fresh := harness.OpenStore(t, "postgres", dsn, 2)
	publisher := harness.NewBus(t, fresh, nil)
	testwait.Eventually(t, "it has found the tables", func() bool {
		return fresh.DB().Transaction(func(tx *gorm.DB) error {
			return errors.Join(enterSchema(tx, "acme"), publisher.Publish(t.Context(), tx, "order.placed", harness.Order{ID: "acme-2"}, cap.WithHeader("tenant", "acme")))
		}) == nil
	})
	waitHandled(t, store, 3)
	harness.SameElements(t, harness.Strings(t, store.DB(), "SELECT 'acme ' || id FROM acme.effects UNION ALL SELECT 'zeta ' || id FROM zeta.effects"),
		[]string{"acme acme-1", "acme acme-2", "zeta zeta-1"})
}

// USE outlasts its transaction, so the pool's connections are soon all in the tenant's database.
func TestMySQLDatabasePerTenantOnOneServer(t *testing.T) {
	t.Parallel()
	own, tenant := harness.NewMariaDB(t), harness.NewMariaDB(t)
	copies := harness.WithOrderTables(t, harness.OpenStore(t, "mariadb", tenant.FormatDSN(), 2))
	harness.Must(t, copies.Migrate(t.Context()))
	use := func(tx *gorm.DB, tenant string) error { return tx.Exec("USE " + tenant).Error }
	store := harness.OpenStore(t, "mariadb", own.FormatDSN(), 4)
	harness.Must(t, use(store.DB(), tenant.DBName))
	bus := harness.StartBus(t, store, memqueue.New(memqueue.Config{}), harness.WithSubscriptions(harness.RecordEffects()), asTenant(use))
	for range 10 {
		publishAs(t, bus, store.DB(), tenant.DBName, use)
	}
	waitHandled(t, harness.OpenStore(t, "mariadb", own.FormatDSN(), 1), 10)
	if effects, strays := harness.Int(t, copies.DB(), "SELECT count(*) FROM effects"), harness.Int(t, copies.DB(), "SELECT count(*) FROM cap_published"); effects != 10 || strays != 0 {
		t.Errorf("%d effects, and %d messages in the tenant's database", effects, strays)
	}
}

func TestDatabasePerTenant(t *testing.T) {
	t.Parallel()
	stores, buses := map[string]*gormstore.Store{}, map[string]*cap.Bus{}
	q := memqueue.New(memqueue.Config{})
	for _, tenant := range []string{"acme", "zeta"} {
		stores[tenant] = harness.WithOrderTables(t, harness.NewStore(t, "sqlite"))
		buses[tenant] = harness.StartBus(t, stores[tenant], q, harness.WithSubscriptions(harness.RecordEffects()),
			func(o *cap.Options) { o.TopicNamePrefix, o.GroupNamePrefix = tenant, tenant })
	}
	for tenant, bus := range buses {
		harness.Must(t, harness.PlaceOrder(t.Context(), bus, stores[tenant], tenant+"-1"))
	}
	for _, store := range stores {
		waitHandled(t, store, 1)
		harness.VerifyEffects(t, store.DB())
	}
}

// tenantRole creates a role with the grants of docs/tenants.md for publishing, and a table with
// row-level security. A deferred trigger records the role under which it runs.
func tenantRole(t *testing.T, dsn string, store *gormstore.Store) (enter func(tx *gorm.DB, tenant string) error) {
	t.Helper()
	u, err := url.Parse(dsn)
	harness.Must(t, err)
	role := strings.TrimPrefix(u.Path, "/") + "_tenant"
	harness.Must(t, store.Migrate(t.Context()))
	harness.ExecPostgres(t, dsn, strings.ReplaceAll(`CREATE ROLE {role};
		GRANT INSERT, SELECT (id, seq) ON cap_published TO {role};
		CREATE TABLE effects (id text, tenant text DEFAULT current_setting('app.tenant'));
		ALTER TABLE effects ENABLE ROW LEVEL SECURITY;
		CREATE POLICY own ON effects USING (tenant = current_setting('app.tenant'));
		CREATE TABLE checked (role text, visible int);
		GRANT ALL ON effects, checked TO {role};
		CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS
			'BEGIN INSERT INTO checked SELECT current_user, count(*) FROM effects; RETURN NULL; END';
		CREATE CONSTRAINT TRIGGER note AFTER INSERT ON effects INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION note()`, "{role}", role))
	t.Cleanup(func() { harness.ExecPostgres(t, dsn, "DROP OWNED BY "+role+"; DROP ROLE "+role) })
	return func(tx *gorm.DB, tenant string) error {
		if tenant == "" {
			return nil
		}
		return tx.Exec("SELECT set_config('role', ?, true), set_config('app.tenant', ?, true)", role, tenant).Error
	}
}

func TestRowLevelSecurity(t *testing.T) {
	t.Parallel()
	// After many messages without a role, the store has stopped checking for one.
	for _, plain := range []int{0, 150} {
		t.Run(fmt.Sprint(plain), func(t *testing.T) {
			t.Parallel()
			if plain > 0 {
				testenv.Full(t)
			}
			dsn := harness.NewPostgres(t)
			store := harness.OpenStore(t, "postgres", dsn, 6)
			enter := tenantRole(t, dsn, store)
			bus := harness.StartBus(t, store, memqueue.New(memqueue.Config{}), asTenant(enter), harness.WithSubscriptions(harness.RecordEffects(),
				harness.Subscribe("plain", func(context.Context, int) error { return nil })))
			for i := range plain {
				harness.Must(t, bus.Publish(t.Context(), cap.NoTx, "plain", i))
			}
			waitHandled(t, store, plain)
			for i, tenant := range []string{"acme", "zeta"} {
				publishAs(t, bus, store.DB(), tenant, enter)
				waitHandled(t, store, plain+i+1)
			}
			harness.SameElements(t, harness.Strings(t, store.DB(), "SELECT tenant || ' ' || id FROM effects"), []string{"acme acme-1", "zeta zeta-1"})
			if n := harness.Int(t, store.DB(), "SELECT count(*) FROM checked WHERE role LIKE '%tenant' AND visible = 1"); n != 2 {
				t.Errorf("%d of 2 deferred triggers ran in the tenant's role", n)
			}
		})
	}
}

func TestSagaStepsInATenantRole(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	dsn := harness.NewPostgres(t)
	store := harness.OpenStore(t, "postgres", dsn, 8)
	enter := tenantRole(t, dsn, store)
	def := saga.Definition[string]{Name: "order", Steps: []saga.Step[string]{{Name: "bill", Action: saga.Send("bill", func(id string) string { return id })}}}
	step := saga.Participant("bill", gormstore.Handle(func(_ context.Context, tx *gorm.DB, id string) error {
		return tx.Exec("INSERT INTO effects (id) VALUES (?)", id).Error
	}), subscribe.Group("billing"))
	bus := harness.StartBus(t, store, memqueue.New(memqueue.Config{}), harness.WithSubscriptions(def.Coordinator(subscribe.Group("orders")), step),
		asTenant(func(tx *gorm.DB, _ string) error { return enter(tx, "acme") }))
	_, err := def.Start(t.Context(), bus, cap.NoTx, "1", "order-1")
	harness.Must(t, err)
	waitHandled(t, store, 2)
	if state, err := def.Get(t.Context(), bus, "1"); err != nil || state.Status != saga.Completed {
		t.Errorf("the saga is %v: %v", state.Status, err)
	}
}

func TestPublishNeedsOnlyItsDocumentedGrants(t *testing.T) {
	t.Parallel()
	t.Run("postgres", func(t *testing.T) {
		t.Parallel()
		dsn := harness.NewPostgres(t)
		store := harness.OpenStore(t, "postgres", dsn, 2)
		tenantRole(t, dsn, store)
		u, err := url.Parse(dsn)
		harness.Must(t, err)
		publishEveryWay(t, store, harness.OpenStore(t, "postgres", harness.WithSetting(t, dsn, "role", u.Path[1:]+"_tenant"), 2))
	})
	t.Run("mariadb", func(t *testing.T) {
		t.Parallel()
		cfg := harness.NewMariaDB(t)
		store := harness.OpenStore(t, "mariadb", cfg.FormatDSN(), 2)
		harness.Must(t, store.Migrate(t.Context()))
		cfg.User, cfg.Passwd = cfg.DBName, "secret"
		for _, host := range []string{"localhost", "%"} {
			user := "'" + cfg.User + "'@'" + host + "'"
			harness.Must(t, store.DB().Exec("CREATE USER "+user+" IDENTIFIED BY 'secret'").Error)
			t.Cleanup(func() { harness.Must(t, store.DB().Exec("DROP USER "+user).Error) })
			harness.Must(t, store.DB().Exec("GRANT INSERT, DELETE, SELECT (id, added_at) ON cap_published TO "+user).Error)
		}
		publishEveryWay(t, store, harness.OpenStore(t, "mariadb", cfg.FormatDSN(), 2))
	})
}

// The restart stands for a switch to a logical replica. Nothing calls Health, and the bus that
// may advance the sequence is idle.
func TestBusAdvancesTheSequenceForAPublisher(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	dsn := harness.NewPostgres(t)
	store := harness.OpenStore(t, "postgres", dsn, 6)
	tenantRole(t, dsn, store)
	u, err := url.Parse(dsn)
	harness.Must(t, err)
	publisher := harness.NewBus(t, harness.OpenStore(t, "postgres", harness.WithSetting(t, dsn, "role", u.Path[1:]+"_tenant"), 2), nil)
	harness.ExecPostgres(t, dsn, "ALTER TABLE cap_published ALTER seq RESTART WITH 1000000")
	harness.StartBus(t, store, memqueue.New(memqueue.Config{}),
		harness.WithSubscriptions(harness.Subscribe("t", func(context.Context, int) error { return nil })), harness.WithShortLease)
	harness.Must(t, publisher.Publish(t.Context(), cap.NoTx, "t", 1))
	harness.WaitIdle(t, store.DB())
	harness.ExecPostgres(t, dsn, "ALTER TABLE cap_published ALTER seq RESTART")
	testwait.Eventually(t, "the sequence is advanced", func() bool {
		return harness.Int(t, store.DB(), "SELECT last_value FROM cap_published_seq_seq") >= 1000000
	})
	harness.Must(t, publisher.Publish(t.Context(), cap.NoTx, "t", 2, cap.WithKey("k")))
	if n := harness.Int(t, store.DB(), "SELECT count(*) FROM cap_published WHERE seq >= 1000000"); n != 2 {
		t.Errorf("%d of 2 messages are in order", n)
	}
}

func publishEveryWay(t *testing.T, admin, limited *gormstore.Store) {
	t.Helper()
	ctx, bus, want := t.Context(), harness.NewBus(t, limited, nil), 0
	harness.Must(t, bus.Publish(ctx, cap.NoTx, "t", 1))
	harness.Must(t, limited.DB().Transaction(func(tx *gorm.DB) error {
		for _, size := range []int{1, 2, 600} { // the last takes several statements
			for _, option := range []func() cap.PublishOption{
				func() cap.PublishOption { return cap.WithKey("k") },
				func() cap.PublishOption { return cap.WithDelay(time.Hour) },
				func() cap.PublishOption { return cap.WithDueAt(time.Now().Add(time.Hour)) },
				func() cap.PublishOption { return cap.WithID(cap.NewID()) },
			} {
				msgs := make([]cap.Outgoing, size)
				for i := range msgs {
					msgs[i] = cap.Outgoing{Topic: "t", Msg: i, Opts: []cap.PublishOption{option()}}
				}
				harness.Must(t, bus.PublishMany(ctx, tx, msgs...))
				want += size
			}
			id := []cap.PublishOption{cap.WithID(cap.NewID())}
			harness.Must(t, bus.Publish(ctx, tx, "t", 1, id...))
			want++
			again := make([]cap.Outgoing, size)
			for i := range again {
				again[i] = cap.Outgoing{Topic: "t", Msg: i}
			}
			again[size-1].Opts = id
			if err := bus.PublishMany(ctx, tx, again...); !errors.Is(err, cap.ErrDuplicate) {
				t.Errorf("a duplicate among %d messages: %v", size, err)
			}
		}
		return nil
	}))
	if n := harness.Int(t, admin.DB(), "SELECT count(*) FROM cap_published"); n != want+1 {
		t.Errorf("%d messages are stored, want %d", n, want+1)
	}
}

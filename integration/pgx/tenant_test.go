package pgx

import (
	"context"
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/saga"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/pgxstore"
	"github.com/capbus/gocap/subscribe"
)

// asTenant creates a role for tenants, and returns the middleware of docs/pgx.md. The column visible
// of the table checked shows what a deferred trigger on effects can see.
func (s *service) asTenant(t *testing.T, tenantOf func(*cap.Message) string) func(*cap.Options) {
	t.Helper()
	role := s.pool.Config().ConnConfig.Database + "_tenant"
	harness.Must(t, s.store.Migrate(t.Context()))
	harness.ExecPostgres(t, s.dsn, strings.ReplaceAll(`CREATE ROLE {role};
		GRANT INSERT, SELECT (id, seq) ON cap_published TO {role};
		ALTER TABLE effects ADD tenant text DEFAULT current_setting('app.tenant', true), ENABLE ROW LEVEL SECURITY;
		CREATE POLICY own ON effects USING (tenant = current_setting('app.tenant'));
		CREATE TABLE checked (visible int);
		GRANT ALL ON effects, checked TO {role};
		CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN INSERT INTO checked SELECT count(*) FROM effects; RETURN NULL; END';
		CREATE CONSTRAINT TRIGGER note AFTER INSERT ON effects INITIALLY DEFERRED FOR EACH ROW EXECUTE FUNCTION note()`, "{role}", role))
	t.Cleanup(func() { harness.ExecPostgres(t, s.dsn, "DROP OWNED BY "+role+"; DROP ROLE "+role) })
	return func(o *cap.Options) {
		o.Middleware = []subscribe.Middleware{func(next subscribe.Handler) subscribe.Handler {
			return subscribe.HandlerFunc(pgxstore.Handle(func(ctx context.Context, tx pgx.Tx, m *cap.Message) error {
				if tenant := tenantOf(m); tenant != "" {
					if _, err := tx.Exec(ctx, "SELECT set_config('role', $1, true), set_config('app.tenant', $2, true)", role, tenant); err != nil {
						return err
					}
				}
				return next.Handle(ctx, m)
			}))
		}}
	}
}

func TestRowLevelSecurity(t *testing.T) {
	t.Parallel()
	// After many messages without a role, the store has stopped checking for one.
	for name, plain := range map[string]int{"at once": 0, "after others": 120} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newService(t)
			bus := s.start(t, s.asTenant(t, func(m *cap.Message) string { return m.Headers["tenant"] }), harness.WithSubscriptions(
				harness.Subscribe("t", pgxstore.Handle(record)), harness.Subscribe("plain", func(context.Context, string) error { return nil })))
			s.publish(t, bus, "plain", numbers(plain))
			s.wantEffects(t, plain, nil)
			tenants := []string{"acme", "zeta"}
			for i, tenant := range tenants {
				s.publish(t, bus, "t", []string{tenant}, cap.WithHeader("tenant", tenant))
				s.wantEffects(t, plain+i+1, tenants[:i+1])
			}
			if own, alone, failed := s.count(t, "effects WHERE id = tenant"), s.count(t, "checked WHERE visible = 1"), s.count(t, "cap_received WHERE retries > 0"); own != 2 || alone != 2 || failed != 0 {
				t.Errorf("%d effects have their tenant, %d triggers ran in its role, %d messages have failed", own, alone, failed)
			}
		})
	}
}

func TestSagaCompensatesInATenantRole(t *testing.T) {
	t.Parallel()
	s := newService(t)
	text := func(step string) func(string) string { return func(id string) string { return step + " " + id } }
	def := saga.Definition[string]{Name: "order", Steps: []saga.Step[string]{
		{Name: "stock", Action: saga.Send("reserve", text("reserved")), Compensate: saga.Send("release", text("released"))},
		{Name: "payment", Action: saga.Send("charge", text("charged"))},
	}}
	group := subscribe.Group("g")
	bus := s.start(t, s.asTenant(t, func(*cap.Message) string { return "acme" }), harness.WithSubscriptions(def.Coordinator(group),
		saga.Participant("reserve", pgxstore.Handle(record), group), saga.Participant("release", pgxstore.Handle(record), group),
		saga.Participant("charge", pgxstore.Handle(func(ctx context.Context, tx pgx.Tx, id string) error {
			if err := record(ctx, tx, id); err != nil {
				return err
			}
			return saga.Refuse("card declined")
		}), group)))
	harness.Must(t, pgx.BeginFunc(t.Context(), s.pool, func(tx pgx.Tx) error {
		_, err := def.Start(t.Context(), bus, tx, "1", "1")
		return err
	}))
	if state, err := def.Wait(t.Context(), bus, "1"); err != nil || state.Status != saga.Compensated {
		t.Errorf("the saga is %v: %v", state.Status, err)
	}
	s.wantEffects(t, 0, []string{"reserved 1", "released 1"})
}

func TestTenantsIDsAreToldApartIfTheHookSetsTheRole(t *testing.T) {
	t.Parallel()
	s := newService(t, func(c *pgxpool.Config) {
		c.PrepareConn = func(ctx context.Context, conn *pgx.Conn) (bool, error) {
			role := "none"
			if cap.TenantFromContext(ctx) != "" {
				role = c.ConnConfig.Database + "_tenant"
			}
			_, err := conn.Exec(ctx, "SELECT set_config('role', $1, false)", role)
			return true, err
		}
	})
	s.asTenant(t, nil)
	bus := s.start(t, func(o *cap.Options) { o.TenantHeader = "tenant" })
	publish := func(tenant string) error {
		ctx := cap.ContextWithTenant(t.Context(), tenant)
		return pgx.BeginFunc(ctx, s.pool, func(tx pgx.Tx) error {
			return bus.Publish(ctx, tx, "t", tenant, cap.WithID(cap.IDFor("t", "7")), cap.WithDelay(time.Hour))
		})
	}
	harness.Must(t, publish("acme"))
	if err := publish("acme"); !errors.Is(err, cap.ErrDuplicate) {
		t.Errorf("the same tenant got %v", err)
	}
	if err := publish("zeta"); !errors.Is(err, storage.ErrOtherTenant) {
		t.Errorf("another tenant got %v", err)
	}
}

func TestHandlerInATenantRoleTellsItsOwnIDsApart(t *testing.T) {
	t.Parallel()
	s := newService(t)
	handle := pgxstore.Handle(func(ctx context.Context, tx pgx.Tx, _ string) error {
		for _, c := range []struct {
			tenant string
			tx     cap.Tx
			want   error
		}{{"acme", nil, nil}, {"acme", nil, cap.ErrDuplicate}, {"zeta", nil, storage.ErrOtherTenant}, {"zeta", tx, storage.ErrOtherTenant}} {
			err := cap.Publish(cap.ContextWithTenant(ctx, c.tenant), c.tx, "digest", "", cap.WithID(cap.IDFor("digest", "7")), cap.WithDelay(time.Hour))
			if !errors.Is(err, c.want) {
				t.Errorf("%s got %v, want %v", c.tenant, err, c.want)
			}
		}
		_, err := tx.Exec(ctx, "INSERT INTO effects (id) VALUES (current_user)")
		return err
	})
	bus := s.start(t, s.asTenant(t, func(*cap.Message) string { return "acme" }), func(o *cap.Options) { o.TenantHeader = "tenant" },
		harness.WithSubscriptions(harness.Subscribe("t", handle)))
	s.publish(t, bus, "t", []string{"1"})
	s.wantEffects(t, 1, []string{s.pool.Config().ConnConfig.Database + "_tenant"})
}

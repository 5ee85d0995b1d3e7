package pgxstore_test

import (
	"context"
	"testing"
	"time"

	"github.com/capbus/gocap/internal/sqltx/pool/connlimit"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/internal/sqltest"
)

// A call that waits for a second slot while it holds the only one stalls until the limit grows.
func TestCallTakesOnlyOneSlotOfTheLimit(t *testing.T) {
	t.Parallel()
	s := newSite(t)
	must(t, s.MigrateTenants(t.Context()))
	rec := sqltest.Incoming("1")
	rec.Tenant, rec.Key = "tenant", "key"
	_, err := s.member.Accept(t.Context(), rec)
	must(t, err)
	for name, call := range map[string]func(context.Context){
		"PollTenants": func(ctx context.Context) {
			page, err := sqltest.PollTenants(ctx, s.member, storage.TenantQuery{Group: "g", Subscriber: "s", Tenants: 1, Depth: 1, Keyed: true})
			if err != nil || len(page.Rows) != 1 {
				t.Errorf("PollTenants returns %+v, %v", page, err)
			}
		},
		"TakeOver": func(ctx context.Context) {
			dead, err := s.Join(ctx, storage.Instance{Box: storage.Inbox, Version: sqltest.Version, Lease: time.Millisecond})
			must(t, err)
			_, err = dead.Accept(ctx, sqltest.Incoming("2"))
			must(t, err)
			testwait.Eventually(t, "the row is taken over", func() bool {
				taken, err := s.member.TakeOver(ctx, sqltest.InboxQuery(1))
				return err == nil && len(taken) == 1
			})
		},
		"a sequence that is behind": func(ctx context.Context) {
			sqltest.Exec(t, s.Store, `SELECT setval(pg_get_serial_sequence('cap_received', 'seq'), 1, false)`)
			_, err := s.Join(ctx, storage.Instance{Box: storage.Inbox, Version: sqltest.Version, Lease: testwait.Timeout})
			must(t, err)
		},
	} {
		ctx := connlimit.New(1).Context(t.Context())
		call(ctx)
		ended, cancel := context.WithCancel(ctx)
		cancel()
		if connlimit.Do(ctx, func() error { return connlimit.Do(ended, func() error { return nil }) }) == nil {
			t.Errorf("%s has raised the limit", name)
		}
	}
}

package delivery

import (
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net/url"
	"regexp"
	"testing"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport/memqueue"
)

func TestStartNamesTheGrantForTheMetadataTable(t *testing.T) {
	t.Parallel()
	dsn, role := harness.NewDSN(t, "postgres"), "service_"+cap.NewID()[24:]
	harness.Must(t, harness.OpenAnyStore(t, "postgres", dsn, 2).Migrate(t.Context()))
	harness.ExecPostgres(t, dsn, "CREATE ROLE "+role+" LOGIN PASSWORD 'pw'; GRANT SELECT, INSERT, UPDATE, DELETE ON ALL TABLES IN SCHEMA public TO "+role)
	t.Cleanup(func() { harness.ExecPostgres(t, dsn, "DROP OWNED BY "+role+"; DROP ROLE "+role) })
	address, err := url.Parse(dsn)
	harness.Must(t, err)
	address.User = url.UserPassword(role, "pw")
	bus, err := cap.New(cap.Options{
		Storage: harness.OpenAnyStore(t, "postgres", address.String(), 4), Transport: memqueue.New(memqueue.Config{}), DefaultGroupName: "g",
		Registry: &subscribe.Registry{}, Logger: slog.New(slog.DiscardHandler),
		Subscriptions: []subscribe.Subscription{harness.Subscribe("a", new(harness.Journal).Handle)},
	})
	harness.Must(t, err)
	for _, privilege := range []string{"SELECT", "INSERT", "UPDATE", "DELETE"} {
		harness.ExecPostgres(t, dsn, "REVOKE "+privilege+" ON cap_bus_metadata FROM "+role)
		err := bus.Start(t.Context())
		grant := regexp.MustCompile(`GRANT .* TO `).FindString(fmt.Sprint(err))
		if !errors.Is(err, fs.ErrPermission) || grant == "" {
			t.Fatalf("without %s, Start returned %v", privilege, err)
		}
		harness.ExecPostgres(t, dsn, grant+role)
		harness.Must(t, bus.Start(t.Context()))
		harness.Stop(t, bus)
	}
}

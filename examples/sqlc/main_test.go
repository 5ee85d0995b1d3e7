package main

import (
	"context"
	"crypto/rand"
	"net/url"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/captest"
	"github.com/capbus/gocap/examples/sqlc/db"
	"github.com/capbus/gocap/internal/testkit/examplelog"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/storage/pgxstore"
	"github.com/capbus/gocap/subscribe"
)

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// newPool returns a pool on a schema of the test's own, with the shop's tables.
func newPool(t *testing.T) *pgxpool.Pool {
	t.Helper()
	ctx, name := context.WithoutCancel(t.Context()), "test_"+strings.ToLower(rand.Text())
	u, err := url.Parse(testenv.Postgres(t))
	check(t, err)
	q := u.Query()
	q.Set("search_path", name)
	u.RawQuery = q.Encode()
	pool, err := pgxpool.New(ctx, u.String())
	check(t, err)
	t.Cleanup(pool.Close)
	_, err = pool.Exec(ctx, "CREATE SCHEMA "+name+";"+schema)
	check(t, err)
	t.Cleanup(func() {
		_, err := pool.Exec(ctx, "DROP SCHEMA "+name+" CASCADE")
		check(t, err)
	})
	return pool
}

func TestOnlyAValidPurchaseIsInvoiced(t *testing.T) {
	t.Parallel()
	pool := newPool(t)
	store := pgxstore.New(pool, pgxstore.Config{})
	t.Cleanup(func() { check(t, store.Close()) }) // after the bus has stopped
	s := shop{pool, db.New(pool)}
	bus := captest.NewWith(t, func(o *cap.Options) { o.Storage = store }, subscribe.To("purchase.made", pgxstore.Handle(s.invoice)))

	check(t, s.buy(t.Context(), bus, Purchase{ID: "valid", Lines: []Line{{"lamp", 4900}}}))
	check(t, s.buy(t.Context(), bus, Purchase{ID: "invalid", Lines: []Line{{"lamp", -1}}}))
	captest.Drain(t, bus)

	if got := captest.RequirePublished[Invoiced](t, bus, "purchase.invoiced"); got.Purchase != "valid" {
		t.Errorf("invoiced %+v", got)
	}
	var invoices, sold int
	check(t, pool.QueryRow(t.Context(), "SELECT (SELECT count(*) FROM invoices), sold FROM sales").Scan(&invoices, &sold))
	if invoices != 1 || sold != 1 {
		t.Errorf("%d invoices and %d sales: the failed handler has left writes", invoices, sold)
	}
}

func TestProgramPrintsOneInvoice(t *testing.T) {
	t.Parallel()
	examplelog.Check(t, examplelog.Capture())
	var out strings.Builder
	check(t, run(t.Context(), newPool(t).Config().ConnString(), &out))
	if want := "invoice 1: 5200 cents\n"; out.String() != want {
		t.Errorf("got %q, want %q", out.String(), want)
	}
}

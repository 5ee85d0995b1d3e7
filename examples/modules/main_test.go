package main

import (
	"context"
	"crypto/rand"
	"net/url"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/capbus/gocap/internal/testkit/examplelog"
	"github.com/capbus/gocap/internal/testkit/testenv"
)

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// newDatabase returns the URL of an empty database, because the modules' schemas have fixed names.
func newDatabase(t *testing.T) string {
	t.Helper()
	ctx, name := context.WithoutCancel(t.Context()), "gocap_test_"+strings.ToLower(rand.Text())
	server, err := pgxpool.New(ctx, testenv.Postgres(t))
	check(t, err)
	t.Cleanup(server.Close)
	_, err = server.Exec(ctx, "CREATE DATABASE "+name)
	check(t, err)
	t.Cleanup(func() {
		_, err := server.Exec(ctx, "DROP DATABASE "+name+" WITH (FORCE)")
		check(t, err)
	})
	u, err := url.Parse(testenv.Postgres(t))
	check(t, err)
	u.Path = "/" + name
	return u.String()
}

// integration/modules moves these modules into services of their own.
func TestAnOrderPassesAllModules(t *testing.T) {
	t.Parallel()
	examplelog.Check(t, examplelog.Capture())
	dsn := newDatabase(t)
	for range 2 { // the second run finds the tables
		var out strings.Builder
		check(t, run(t.Context(), dsn, &out))
		if want := "4900 cents are paid, and the parcel is released\n"; out.String() != want {
			t.Errorf("got %q, want %q", out.String(), want)
		}
	}
}

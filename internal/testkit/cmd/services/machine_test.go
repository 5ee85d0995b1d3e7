package main

import (
	"context"
	"database/sql"
	"errors"
	"slices"
	"testing"

	_ "github.com/jackc/pgx/v5/stdlib"
	"github.com/redis/go-redis/v9"

	"github.com/capbus/gocap/internal/testkit/testenv"
)

func TestDurableServersWaitForTheDisk(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	query := func(driver, text string) func(context.Context, string) (string, error) {
		return func(ctx context.Context, address string) (settings string, err error) {
			db, err := sql.Open(driver, address)
			if err != nil {
				return "", err
			}
			err = db.QueryRowContext(ctx, text).Scan(&settings)
			return settings, errors.Join(err, db.Close())
		}
	}
	for name, c := range map[string]struct {
		settings func(ctx context.Context, address string) (string, error)
		want     string
	}{
		"PostgreSQL": {
			query("pgx", "SELECT concat_ws(' ', current_setting('fsync'), current_setting('synchronous_commit'), current_setting('full_page_writes'))"),
			"on on on",
		},
		"MariaDB": {
			query("mysql", "SELECT concat_ws(' ', @@innodb_flush_log_at_trx_commit, @@log_bin + 0, @@sync_binlog, @@innodb_flush_method <> 'nosync')"),
			"1 1 1 1",
		},
		"Redis": {redisDurability, "yes always"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			kinds := testenv.Kinds()
			k := kinds[slices.IndexFunc(kinds, func(k testenv.Kind) bool { return k.Name == name })]
			r := &readier{machine: thisMachine(true)}
			r.machine.getenv = func(string) string { return "" } // stop the server even under GOCAP_KEEP_SERVICES
			t.Cleanup(func() {
				if err := r.close(); err != nil {
					t.Error(err)
				}
			})
			_, missing := k.Binaries()
			if missing != nil && testenv.ComposeAnswers() != nil {
				testenv.Missing(t, missing.Error())
			}
			address, err := r.start(t.Context(), k, missing)
			if err != nil {
				t.Fatal(err)
			}
			if got, err := c.settings(t.Context(), address); err != nil || got != c.want {
				t.Errorf("got %q, %v, want %q", got, err, c.want)
			}
		})
	}
}

func redisDurability(ctx context.Context, address string) (string, error) {
	opts, err := redis.ParseURL(address)
	if err != nil {
		return "", err
	}
	client := redis.NewClient(opts)
	settings, err := client.ConfigGet(ctx, "append*").Result()
	return settings["appendonly"] + " " + settings["appendfsync"], errors.Join(err, client.Close())
}

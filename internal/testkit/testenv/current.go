package testenv

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
)

// UseCurrent installs MySQL and current versions of PostgreSQL, RabbitMQ and Valkey from conda-forge.
// It changes the environment so that this process and its children find their programs, and returns
// their kinds.
func UseCurrent(ctx context.Context) ([]Kind, error) {
	var kinds []Kind
	for _, c := range []struct {
		kind       Kind
		spec       string
		bin, tools string // the folders for BinFolder and for PATH
	}{
		{mySQL(), mySQL().Conda, "bin", ""},
		{postgres(), postgresSpec, "bin", ""},
		{rabbitMQ(), "rabbitmq-server=4.2.5", "lib/rabbitmq/sbin", "lib/erlang/bin"},
		{redis(), "valkey-server=9.1.0", "bin", "bin"},
	} {
		prefix, err := installConda(ctx, c.spec)
		if err != nil {
			return nil, fmt.Errorf("installing %s from conda-forge needs micromamba: %w", c.spec, err)
		}
		err = os.Setenv(c.kind.BinFolder, filepath.Join(prefix, c.bin))
		if c.tools != "" {
			err = errors.Join(err, os.Setenv("PATH", filepath.Join(prefix, c.tools)+string(os.PathListSeparator)+os.Getenv("PATH")))
		}
		if err != nil {
			return nil, err
		}
		kinds = append(kinds, c.kind)
	}
	return kinds, nil
}

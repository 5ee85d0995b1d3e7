package testenv

import (
	"context"
	"errors"
	"path/filepath"
)

// RunReplicatedPostgres starts a PostgreSQL primary with a synchronous standby, outside a test. Both wait for the
// disk. The caller ends them with remove.
func RunReplicatedPostgres(ctx context.Context, dir string) (dsn string, remove func() error, err error) {
	k := postgres()
	primary, err := k.server(own{dir: filepath.Join(dir, "primary"), watch: true, settings: []string{"synchronous_standby_names=*"}}, k.process)
	if err != nil {
		return "", nil, err
	}
	if err := primary.Start(ctx); err != nil {
		return "", nil, errors.Join(err, primary.Remove())
	}
	standby, err := k.server(own{dir: filepath.Join(dir, "standby"), watch: true, target: primary.DSN}, k.process)
	if err != nil {
		return "", nil, errors.Join(err, primary.Remove())
	}
	remove = func() error { return errors.Join(standby.Remove(), primary.Remove()) }
	if err := standby.Start(ctx); err != nil {
		return "", nil, errors.Join(err, remove())
	}
	return primary.DSN, remove, nil
}

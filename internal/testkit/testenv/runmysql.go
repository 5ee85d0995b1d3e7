package testenv

import (
	"context"
	"errors"
	"os"
)

// RunMySQL starts MySQL with production durability for a benchmark, and installs it first if necessary.
// The caller removes the server.
func RunMySQL(ctx context.Context, dir string) (*Server, error) {
	k := mySQL()
	if os.Getenv(k.BinFolder) == "" {
		if err := k.InstallConda(ctx); err != nil {
			return nil, err
		}
	}
	durable := []string{"innodb-flush-method=fsync", "innodb-doublewrite=ON"}
	s, err := k.server(own{dir: dir, watch: true, settings: durable}, k.process)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, startTimeout)
	defer cancel()
	if err := s.Start(ctx); err != nil {
		return nil, errors.Join(err, s.Remove())
	}
	return s, nil
}

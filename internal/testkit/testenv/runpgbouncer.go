package testenv

import (
	"context"
	"errors"
)

// RunPgBouncer starts a PgBouncer in transaction mode before a PostgreSQL, for a benchmark. The caller removes the server.
func RunPgBouncer(ctx context.Context, dir, target string) (*Server, error) {
	s, err := pgBouncer().own(own{dir: dir, watch: true, target: target})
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

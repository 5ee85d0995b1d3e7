package testenv

import (
	"context"
	"errors"
)

// RunRedis starts a Redis that writes nothing to the disk, for a benchmark. The caller removes the server.
func RunRedis(ctx context.Context, dir string) (*Server, error) {
	k := redis()
	s, err := k.own(own{dir: dir, watch: true, settings: []string{"save=''"}})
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

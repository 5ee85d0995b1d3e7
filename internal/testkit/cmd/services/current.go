package main

import (
	"context"
	"errors"
	"os"
	"sync"

	"github.com/capbus/gocap/internal/testkit/testenv"
)

// startCurrent starts the servers of testenv.UseCurrent, and puts their addresses into the
// environment. Nothing replaces one that fails, so a run never tests another version unnoticed.
func (r *readier) startCurrent(ctx context.Context) error {
	kinds, err := testenv.UseCurrent(ctx)
	if err != nil {
		return err
	}
	var wg sync.WaitGroup
	errs := make([]error, len(kinds))
	for i, k := range kinds {
		wg.Go(func() {
			var address string
			if address, errs[i] = r.launch(ctx, k, r.machine.own); errs[i] == nil {
				errs[i] = os.Setenv(k.Variable, address)
			}
		})
	}
	wg.Wait()
	return errors.Join(errs...)
}

package testenv

import (
	"context"
	"time"
)

// Started starts a bus. A start ends with an error when it takes longer than a lease, and
// tests have short ones: then it is tried again.
func Started(ctx context.Context, bus starter) (err error) {
	for range 5 {
		begun := time.Now()
		if err = bus.Start(ctx); err == nil || time.Since(begun) < time.Second {
			return err
		}
	}
	return err
}

type starter interface {
	Start(ctx context.Context) error
}

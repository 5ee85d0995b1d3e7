//go:build mainservers

package main

import (
	"context"
	"fmt"
)

// The build tag mainservers leaves out the clients that "services -main" does not need, so that a
// first ./test.sh does not have to download and compile them.

func silenceClients() {}

func probeBackend(_ context.Context, kind, _ string) error {
	return fmt.Errorf("this build has no client for %s; run ./test.sh -backends", kind)
}

func printMongoReply(ctx context.Context, address, _ string) error {
	return probeBackend(ctx, "MongoDB", address)
}

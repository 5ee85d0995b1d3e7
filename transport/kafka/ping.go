package kafka

import (
	"context"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// pingPatience is how long ping waits for one broker before it asks another too.
const pingPatience = 500 * time.Millisecond

// ping returns nil as soon as any broker answers. Client.Ping always begins with the same broker,
// and if that one's host is down, it waits for as long as its caller does.
func ping(ctx context.Context, client *kgo.Client) error {
	ctx, cancel := context.WithCancel(ctx)
	var asking sync.WaitGroup
	defer asking.Wait()
	defer cancel()
	brokers := max(len(client.DiscoveredBrokers()), len(client.SeedBrokers()))
	results := make(chan error, 1+brokers)
	asking.Go(func() { results <- client.Ping(ctx) })
	for i := 0; i < brokers && brokers > 1; i++ {
		select {
		case err := <-results:
			return err
		case <-time.After(pingPatience):
		}
		asking.Go(func() { // the client sends such requests to the brokers in turn
			if _, err := client.Request(ctx, &kmsg.MetadataRequest{Topics: []kmsg.MetadataRequestTopic{}}); err == nil {
				results <- nil
			}
		})
	}
	return <-results
}

// discover lets a new client learn which brokers are running. Until then it sends each request to
// one of Config.Brokers, and waits for it even if it is down.
func discover(ctx context.Context, client *kgo.Client) {
	if len(client.DiscoveredBrokers()) == 0 && len(client.SeedBrokers()) > 1 {
		_ = ping(ctx, client) // the next request fails too
	}
}

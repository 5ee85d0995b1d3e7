package pulsar

import (
	"context"
	"fmt"
	"sync"
	"time"

	pulsargo "github.com/apache/pulsar-client-go/pulsar"
	"github.com/apache/pulsar-client-go/pulsar/backoff"

	"github.com/capbus/gocap/transport/internal/broker"
)

// A connection is a Pulsar client and the goroutines that use it. Most methods of the client take
// no context, so they run in the background, where the client's timeout ends them.
type connection struct {
	client  func() (pulsargo.Client, error)
	problem *lastProblem
	dropped func() // is called when a broker has closed a consumer; set it before the first use

	mu      sync.Mutex
	created pulsargo.Client
	tasks   sync.WaitGroup
	closed  chan struct{} // nil until close is called
}

func (s *shared) newConnection(timeout time.Duration) *connection {
	c := &connection{problem: new(lastProblem), dropped: func() {}}
	log := clientLog{logger: s.cfg.Logger, auditor: s.audit.auditor, last: c.problem, dropped: func() { c.dropped() }}
	// Creating a client asks for a token, which can fail and must not happen under the lock.
	c.client = func() (pulsargo.Client, error) {
		if client := c.keep(nil); client != nil {
			return client, nil
		}
		client, err := pulsargo.NewClient(s.cfg.clientOptions(timeout, log))
		if err != nil {
			return nil, fmt.Errorf("create a client: %w", err)
		}
		kept := c.keep(client)
		if kept != client {
			client.Close()
		}
		return kept, nil
	}
	return c
}

// keep returns the first client that it was given.
func (c *connection) keep(client pulsargo.Client) pulsargo.Client {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.created == nil {
		c.created = client
	}
	return c.created
}

// start runs a task that close waits for. It reports false after close.
func (c *connection) start(task func()) bool {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.closed == nil {
		c.tasks.Go(task)
	}
	return c.closed == nil
}

// call waits for the result of a request until ctx ends.
func call[T any](ctx context.Context, c *connection, request func(pulsargo.Client) (T, error)) (none T, _ error) {
	var value T
	done := make(chan error, 1)
	if !c.start(func() {
		client, err := c.client()
		if err == nil {
			value, err = request(client)
		}
		done <- withCode(err)
	}) {
		return none, broker.ErrClosed
	}
	select {
	case err := <-done:
		return value, c.problem.explain(err)
	case <-ctx.Done():
		return none, c.problem.explain(context.Cause(ctx))
	}
}

// partitions returns the full names of a topic's partitions, or its own if it has none.
func (c *connection) partitions(ctx context.Context, topic string) ([]string, error) {
	return call(ctx, c, func(client pulsargo.Client) ([]string, error) { return client.TopicPartitions(topic) })
}

// close closes the client with its consumers once the tasks have ended. That goes on after ctx has ended.
func (c *connection) close(ctx context.Context) {
	c.mu.Lock()
	if c.closed == nil {
		c.closed = make(chan struct{})
		go func() {
			defer close(c.closed)
			c.tasks.Wait()
			if client := c.keep(nil); client != nil {
				client.Close()
			}
		}()
	}
	c.mu.Unlock()
	select {
	case <-c.closed:
	case <-ctx.Done():
	}
}

// onDisconnect returns a backoff option that calls f when a producer or consumer has lost its
// broker. The client asks for a policy before it reconnects, and gives no other notice.
func onDisconnect(f func()) func() backoff.Policy {
	return func() backoff.Policy {
		f()
		return backoff.NewDefaultBackoff()
	}
}

// concurrently calls f for each element, and returns the results in order.
func concurrently[T any](list []T, f func(T) error) []error {
	errs := make([]error, len(list))
	var all sync.WaitGroup
	for i, element := range list {
		all.Go(func() { errs[i] = f(element) })
	}
	all.Wait()
	return errs
}

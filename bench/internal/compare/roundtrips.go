package compare

import (
	"context"
	"net"
	"sync/atomic"
)

// countedClient is a proxy's connection to a client. It counts a round trip when the client writes after a reply.
type countedClient struct {
	net.Conn

	roundTrips *atomic.Int64
	answered   atomic.Bool
}

func (c *countedClient) Write(p []byte) (int, error) {
	c.answered.Store(true)
	return c.Conn.Write(p)
}

func (c *countedClient) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if n > 0 && c.answered.Swap(false) {
		c.roundTrips.Add(1)
	}
	return n, err
}

// withRoundTrips makes variants report their delayed round trips per message, including those of start-up and polls.
func withRoundTrips(variants []variant) []variant {
	for i, v := range variants {
		variants[i].setup = func(ctx context.Context, s *site) (func(context.Context) (measure, error), error) {
			run, err := v.setup(ctx, s)
			return func(ctx context.Context) (measure, error) {
				s.roundTrips.Store(0)
				m, err := run(ctx)
				m.figures = map[string]float64{"round trips": float64(s.roundTrips.Load()) / float64(s.messages)}
				return m, err
			}, err
		}
	}
	return variants
}

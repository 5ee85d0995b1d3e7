package brokers

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/redis"
)

// Small entries let a read take many at once, and then it meets large ones.
func TestRedisReadsStopAtTheirSize(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	for _, ordered := range []bool{false, true} {
		// A large reply would end Receive, and no search for abandoned entries is due.
		url := "redis://" + runRedis(t, "port", "client-output-buffer-limit normal 2mb 0 0")
		tr := closing(t, redis.New(redis.Config{URL: url, RefreshInterval: time.Hour, Lease: time.Hour}))
		var msgs []*transport.Message
		var want, got []string
		for i := range 100 {
			m := newMessage("order.placed", "")
			if i >= 32 && i < 44 {
				m.Body = make([]byte, 400<<10)
			}
			msgs, want = append(msgs, m), append(want, m.ID)
		}
		harness.Must(t, errors.Join(tr.Send(t.Context(), msgs)...))
		ctx, cancel := context.WithTimeout(t.Context(), testwait.Timeout)
		src := transport.Source{Group: "g.v1", Topics: []string{"order.placed"}, Ordered: ordered, Window: len(want)}
		harness.Must(t, tr.Receive(ctx, src, func(_ context.Context, batch []transport.Delivery) {
			for _, d := range batch {
				got = append(got, d.Message().ID)
			}
			if len(got) >= len(want) {
				cancel()
			}
		}))
		cancel()
		if !slices.Equal(got, want) {
			t.Errorf("ordered=%t: received %d of %d messages, or in another order", ordered, len(got), len(want))
		}
	}
}

// From 0-0, where a new group starts, XREVRANGE blocks the server while it scans the whole stream.
func TestRedisNewGroupDoesNotScanItsStream(t *testing.T) {
	t.Parallel()
	url := "redis://" + runRedis(t, "port", "")
	tr := closing(t, redis.New(redis.Config{URL: url}))
	send(t, tr, "order.placed", "1")
	peek(t, tr, "order.placed", 1)
	if strings.Contains(redisClient(t, url).Info(t.Context(), "commandstats").Val(), "xrevrange") {
		t.Error("XREVRANGE was run")
	}
}

// redisAged is a connection whose scripts take every consumer to be idle for over an hour.
type redisAged struct{ net.Conn }

func (c redisAged) Write(p []byte) (int, error) {
	return c.Conn.Write(bytes.ReplaceAll(p, []byte("idle > 3600000"), []byte("idle > -1     ")))
}

func TestRedisRemovesIdleConsumers(t *testing.T) {
	t.Parallel()
	addr := runRedis(t, "port", "")
	dial := func(ctx context.Context, kind, addr string) (net.Conn, error) {
		conn, err := new(net.Dialer).DialContext(ctx, kind, addr)
		return redisAged{conn}, err
	}
	tr := closing(t, redis.New(redis.Config{Options: &goredis.UniversalOptions{Addrs: []string{addr}, Dialer: dial}}))
	declare(t, tr, "g", "order.placed")
	client := redisClient(t, "redis://"+addr)
	for i := range 3 {
		harness.Must(t, client.XGroupCreateConsumer(t.Context(), "order.placed", "g.v1", fmt.Sprint(i)).Err())
	}
	testwait.Eventually(t, "an audit removes them", func() bool {
		if risks := tr.Audit(t.Context()).Risks; mentions(risks, "script") {
			t.Fatal(strings.Join(risks, "\n"))
		}
		return len(client.XInfoConsumers(t.Context(), "order.placed", "g.v1").Val()) == 0
	})
}

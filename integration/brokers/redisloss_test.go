package brokers

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"strings"
	"testing"

	goredis "github.com/redis/go-redis/v9"

	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/redis"
)

func TestRedisLossNamesItsIDs(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		command []any // without its key, after the group has handled 1 and 2, and while 3 to 5 wait
		want    string
	}{
		"trim of unread entries":  {[]any{"xtrim", "minid", "5-0"}, "2-0 and 5-0"},
		"trim of all entries":     {[]any{"xtrim", "maxlen", 0}, "2-0 and 5-0"},
		"deleted unread entry":    {[]any{"xdel", "4-0"}, "2-0 and 4-0"},
		"trim of handled entries": {[]any{"xtrim", "minid", "3-0"}, ""},
		"deleted handled entry":   {[]any{"xdel", "2-0"}, ""},
	} {
		for kind, opts := range map[string][]subscribe.Option{"plain": nil, "ordered": {subscribe.Ordered()}} {
			t.Run(name+"/"+kind, func(t *testing.T) {
				t.Parallel()
				testenv.Full(t)
				cfg, client := redisConfig(t)
				cfg.Retention = -1
				tr, stream := closing(t, redis.New(cfg)), cfg.Prefix+"order.placed"
				add := func(ids ...string) {
					for _, id := range ids {
						harness.Must(t, client.Do(t.Context(), "xadd", stream, id+"-0", "data", `"`+id+`"`).Err())
					}
				}
				add("1", "2")
				bus, seen := listen(t, tr, "order.placed", opts...)
				testwait.Eventually(t, "two are acknowledged", func() bool {
					groups := client.XInfoGroups(t.Context(), stream).Val()
					return seen.Len() == 2 && groups[0].LastDeliveredID == "2-0" && groups[0].Pending == 0
				})
				harness.Stop(t, bus)
				add("3", "4", "5")
				harness.Must(t, client.Do(t.Context(), append([]any{c.command[0], stream}, c.command[1:]...)...).Err())
				harness.Start(t, bus)
				add("6")
				testwait.Eventually(t, "the group continues", func() bool { return seen.Count("6") == 1 })
				losses := tr.Audit(t.Context()).Losses
				if c.want == "" && len(losses) > 0 || c.want != "" && !mentions(losses, "between the ids "+c.want) {
					t.Errorf("the losses are %q, want the ids %q", losses, c.want)
				}
			})
		}
	}
}

// A running receiver must not read past a gap before it has been noticed.
func TestRedisReportsLossWhileReading(t *testing.T) {
	t.Parallel()
	cfg, client := redisConfig(t)
	tr, stream := closing(t, redis.New(cfg)), cfg.Prefix+"order.placed"
	for i := range 9 {
		harness.Must(t, client.Do(t.Context(), "xadd", stream, fmt.Sprint(i+1, "-0"), "data", i+1).Err())
	}
	ctx, cancel := context.WithTimeout(t.Context(), testwait.Timeout)
	defer cancel()
	src := transport.Source{Group: "g.v1", Topics: []string{"order.placed"}, Window: 1}
	harness.Must(t, tr.Receive(ctx, src, func(_ context.Context, batch []transport.Delivery) {
		if string(batch[0].Message().Body) == "9" {
			cancel()
			return
		}
		harness.Must(t, client.XTrimMaxLen(t.Context(), stream, 1).Err())
		harness.Must(t, batch[0].Ack())
	}))
	if losses := tr.Audit(t.Context()).Losses; !mentions(losses, "between the ids 1-0 and 9-0") {
		t.Errorf("the losses are %q", losses)
	}
}

// A failover takes back an entry that was read, and the new primary's clock is behind.
func TestRedisOrderedGroupSkipsNothingAfterARollback(t *testing.T) {
	t.Parallel()
	cfg, client := redisConfig(t)
	tr, stream := closing(t, redis.New(cfg)), cfg.Prefix+"order.placed"
	harness.Must(t, client.Do(t.Context(), "xadd", stream, "9-0", "data", "taken back").Err())
	ctx, cancel := context.WithTimeout(t.Context(), testwait.Timeout)
	defer cancel()
	src := transport.Source{Group: "g.v1", Topics: []string{"order.placed"}, Ordered: true, Window: 1}
	err := tr.Receive(ctx, src, func(_ context.Context, batch []transport.Delivery) {
		tx := client.TxPipeline()
		tx.Del(ctx, stream)
		tx.XGroupCreateMkStream(ctx, stream, src.Group, "0")
		tx.Do(ctx, "xadd", stream, "5-0", "data", `"new"`)
		_, err := tx.Exec(ctx)
		harness.Must(t, errors.Join(err, batch[0].Ack()))
	})
	if !errors.Is(err, transport.ErrUnavailable) {
		t.Fatalf("Receive returned %v", err)
	}
	seen, _ := redisReceiveOrdered(t, tr)
	seen.WaitFor(t, []string{"new"})
}

// redisLostReply is a connection that breaks once the server has answered an XADD.
type redisLostReply struct {
	net.Conn

	added bool
}

func (c *redisLostReply) Write(p []byte) (int, error) {
	c.added = c.added || strings.Contains(string(p), "xadd")
	return c.Conn.Write(p)
}

func (c *redisLostReply) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	if c.added {
		return 0, cmp.Or(c.Close(), io.EOF)
	}
	return n, err
}

func TestRedisClientDoesNotRepeatASend(t *testing.T) {
	t.Parallel()
	addr := runRedis(t, "port", "")
	dial := func(ctx context.Context, kind, addr string) (net.Conn, error) {
		conn, err := new(net.Dialer).DialContext(ctx, kind, addr)
		return &redisLostReply{Conn: conn}, err
	}
	tr := closing(t, redis.New(redis.Config{Options: &goredis.UniversalOptions{Addrs: []string{addr}, Dialer: dial}}))
	if err := redisSend(t, tr, ""); !errors.Is(err, transport.ErrUnavailable) {
		t.Errorf("Send returned %v", err)
	}
	if n := redisClient(t, "redis://"+addr).XLen(t.Context(), "order.placed").Val(); n != 1 {
		t.Errorf("%d copies are stored", n)
	}
}

// The message needs longer than broker.Timeout and the client's timeouts in each direction.
func TestRedisLargeMessageOnSlowLink(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	open := redisFixture().plain(t)
	const rate, size = 100_000, 1_200_000
	harness.Must(t, redisSend(t, open(&network{rate: rate}), strings.Repeat("x", size)))
	if got := peek(t, open(&network{rate: rate}), "order.placed", 1); len(got[0].Body) < size {
		t.Errorf("the body has %d bytes", len(got[0].Body))
	}
}

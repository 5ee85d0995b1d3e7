package adopting

import (
	"context"
	"log/slog"
	"testing"
	"time"

	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/cutover"
	"github.com/capbus/gocap/transport/memqueue"
	"github.com/capbus/gocap/transport/transporttest"
)

// rollout receives with one instance's transport, and sends with another's.
type rollout struct {
	*cutover.Transport

	publisher *cutover.Transport
	queues    [2]*memqueue.Queue
}

func (r rollout) Send(ctx context.Context, msgs []*transport.Message) []error {
	return r.publisher.Send(ctx, msgs)
}

// Receive doubles the window, because the suite fills it through one broker, which gets half.
func (r rollout) Receive(ctx context.Context, src transport.Source, deliver func(context.Context, []transport.Delivery)) error {
	src.Window *= 2
	return r.Transport.Receive(ctx, src, deliver)
}

func TestCutoverConformance(t *testing.T) {
	t.Parallel()
	for sendTo, name := range []string{"SendTo", "AlsoReceive"} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			transporttest.Suite{
				Open: func(*testing.T) transport.Transport {
					cfg := memqueue.Config{Linger: time.Minute} // the machine may stall while a group has no receiver
					queues := [2]*memqueue.Queue{memqueue.New(cfg), memqueue.New(cfg)}
					open := func(i int) *cutover.Transport {
						return cutover.New(cutover.Config{SendTo: queues[i], AlsoReceive: queues[1-i], Logger: slog.New(slog.DiscardHandler)})
					}
					return rollout{open(0), open(sendTo), queues}
				},
				Cut: func(_ *testing.T, tr transport.Transport) {
					for _, q := range tr.(rollout).queues {
						q.Disconnect()
						q.Reconnect()
					}
				},
			}.Run(t)
		})
	}
}

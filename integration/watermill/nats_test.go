package watermill

import (
	"context"
	"errors"
	"sync"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	wmnats "github.com/ThreeDotsLabs/watermill-nats/v2/pkg/nats"
	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/nats-io/nats.go"

	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/transport/wmadapter"
)

// ackWait is how long NATS waits for an ack, and how long its clients wait for NATS:
// longer than the machine stands still, or what was acked in time would come again.
const ackWait = 10 * time.Second

func TestNATS(t *testing.T) {
	t.Parallel()
	suite(t, openNATS, false)
}

func TestNATSKeepsLog(t *testing.T) {
	t.Parallel()
	keepsLog(t, openNATS(t))
}

func BenchmarkNATS(b *testing.B) { bench(b, openNATS) }

// openNATS has a stream of its own, and a durable consumer for each group and topic
// that it makes itself: one that watermill-nats made is deleted with its
// subscriber, and with it the place up to which the group has got.
func openNATS(tb testing.TB) wmadapter.Config {
	tb.Helper()
	return openNATSAt(tb, testenv.NATS(tb))
}

func openNATSAt(tb testing.TB, url string) wmadapter.Config {
	tb.Helper()
	id, names := unit(), wmadapter.Names("-.", 200)
	again := []nats.Option{nats.MaxReconnects(-1), nats.ReconnectWait(100 * time.Millisecond)}
	conn, err := nats.Connect(url, again...)
	check(tb, err)
	slow := []nats.JSOpt{nats.MaxWait(ackWait)}
	js, err := conn.JetStream(slow...)
	check(tb, err)
	stream := "GOCAP-" + id
	_, err = js.AddStream(&nats.StreamConfig{Name: stream, Subjects: []string{"gocap." + id + ".>"}})
	check(tb, err)
	tb.Cleanup(func() {
		check(tb, js.DeleteStream(stream))
		conn.Close()
	})
	marshaler := wmnats.JSONMarshaler{} // headers of NATS take no line ends
	pub, err := wmnats.NewPublisher(wmnats.PublisherConfig{
		URL: url, NatsOptions: again, Marshaler: marshaler, JetStream: wmnats.JetStreamConfig{ConnectOptions: slow},
	}, watermill.NopLogger{})
	check(tb, err)
	return wmadapter.Config{
		Name: "watermill-nats", Destination: "NATS " + stream, MaxMessage: 700_000, // base64 in 1 MB
		TopicName: func(topic string) string { return "gocap." + id + "." + names(topic) },
		Publisher: pub, KeepsLog: true,
		Subscriber: wmadapter.PerTopic(func(group, subject string) (message.Subscriber, error) {
			name := wmadapter.Names("-", 60)(group + " " + subject)
			_, err := js.AddConsumer(stream, &nats.ConsumerConfig{
				Durable: name, DeliverSubject: "gocap-deliver." + id + "." + name, DeliverGroup: name, FilterSubject: subject,
				DeliverPolicy: nats.DeliverAllPolicy, AckPolicy: nats.AckExplicitPolicy, AckWait: ackWait,
				MaxAckPending: 1, // more would be pushed to who has one in flight
			})
			if err != nil {
				return nil, err
			}
			l := &leaving{Unmarshaler: marshaler, conn: conn, left: make(chan struct{})}
			l.Subscriber, err = wmnats.NewSubscriber(wmnats.SubscriberConfig{
				URL: url, NatsOptions: again, Unmarshaler: l, QueueGroupPrefix: name, AckWaitTimeout: ackWait,
				JetStream: wmnats.JetStreamConfig{
					ConnectOptions: slow, DurablePrefix: name,
					// Without ManualAck a message counts as acked when its time is over.
					SubscribeOptions: []nats.SubOpt{nats.ManualAck(), nats.AckExplicit()},
				},
			}, watermill.NopLogger{})
			return l, err
		}),
		Check: func(ctx context.Context) error { return conn.FlushWithContext(ctx) },
	}
}

// leaving lets no message be on its way when its Subscriber closes. That of
// watermill-nats closes its channel whatever is being sent on it, which is a data race.
type leaving struct {
	message.Subscriber
	wmnats.Unmarshaler

	conn   *nats.Conn
	left   chan struct{}
	relays sync.WaitGroup

	mu     sync.Mutex
	closed bool
	reply  string           // of the last delivery
	last   *message.Message // nil if that was refused
	on     sync.WaitGroup   // messages on their way from Unmarshal to the relay
}

func (l *leaving) Unmarshal(m *nats.Msg) (*message.Message, error) {
	l.mu.Lock()
	defer l.mu.Unlock()
	l.reply, l.last = m.Reply, nil
	if l.closed {
		return nil, errors.New("the subscriber is about to close") // unanswered, it comes again
	}
	wm, err := l.Unmarshaler.Unmarshal(m)
	if err == nil {
		l.last = wm
		l.on.Add(1)
	}
	return wm, err
}

// Subscribe ends with Close alone, not with ctx.
func (l *leaving) Subscribe(ctx context.Context, topic string) (<-chan *message.Message, error) {
	in, err := l.Subscriber.Subscribe(context.WithoutCancel(ctx), topic)
	if err != nil {
		return nil, err
	}
	out := make(chan *message.Message)
	l.relays.Go(func() {
		defer close(out)
		for wm := range in {
			l.on.Done()
			select {
			case out <- wm:
			case <-l.left: // unanswered, it comes again
			}
		}
	})
	return out, nil
}

func (l *leaving) Close() error {
	l.mu.Lock()
	again := l.closed
	l.closed = true
	l.mu.Unlock()
	if !again {
		close(l.left)
	}
	l.on.Wait()
	defer l.relays.Wait()
	return errors.Join(l.Subscriber.Close(), l.giveBack())
}

// giveBack saves the next receiver from waiting ackWait for an unanswered message.
func (l *leaving) giveBack() error {
	l.mu.Lock()
	defer l.mu.Unlock()
	reply := l.reply
	if l.reply = ""; reply == "" {
		return nil
	}
	if l.last != nil {
		select {
		case <-l.last.Acked():
			return nil
		default:
		}
	}
	return l.conn.Publish(reply, []byte("-NAK"))
}

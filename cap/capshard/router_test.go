package capshard_test

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/codec/encryption"
	"github.com/capbus/gocap/internal/message/wire"
	"github.com/capbus/gocap/internal/testkit/faultstore"
	"github.com/capbus/gocap/saga"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
)

func TestMessagesReachTheirShardsDirectly(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newService(t)
		s.cfg.Options.TopicNamePrefix, s.cfg.Options.GroupNamePrefix, s.cfg.Options.Version = "topics", "groups", "v2"
		s.start(subscribe.To("charged", s.handle), subscribe.To("order", func(ctx context.Context, text string) error {
			return cap.BusFromContext(ctx).JoinTx(ctx, func(ctx context.Context, tx cap.Tx) error {
				return cap.Publish(ctx, tx, "charged", text, cap.WithDerivedID("charge"))
			})
		}))
		s.publish("a", "1")
		s.want(time.Second, "a:1")
		s.publish("b", "2")
		s.want(time.Minute, "b:2")
		if h := s.Health(t.Context()); !h.OK || !s.Alive() || len(h.Notes) > 0 || len(s.homeRows().Rows) > 0 {
			t.Fatalf("reasons %q, notes %q, home inbox %v", h.Reasons, h.Notes, s.homeRows())
		}
	})
}

func TestOutageDelaysOnlyItsShard(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newService(t)
		s.start(subscribe.To("order", s.handle))
		s.down.Store(true)
		s.publish("b", "late")
		s.want(3 * time.Second)
		s.publish("b", "late")
		s.publish("a", "1")
		s.want(time.Second, "a:1")
		s.want(5 * time.Minute) // longer than all attempts
		wantText(t, s.Health(t.Context()).Reasons, "b: ")
		s.down.Store(false)
		s.want(2*time.Minute, "b:late", "b:late")
	})
}

func TestOrderedGroupWaitsForAnOutage(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newService(t)
		s.start(subscribe.To("order", s.handle, subscribe.Ordered()))
		s.down.Store(true)
		s.publish("b", "1", cap.WithKey("k"))
		s.publish("b", "2", cap.WithKey("k"))
		s.want(30 * time.Second)
		s.down.Store(false)
		s.publish("b", "3", cap.WithKey("k"))
		s.want(2*time.Minute, "b:1", "b:2", "b:3")
	})
}

func TestKeyWaitsBehindAMessageWithoutAShard(t *testing.T) {
	t.Parallel()
	for reason, entry := range map[string]any{"no such tenant": nil, `unknown shard "z"`: "z", "panic": 1} {
		synctest.Test(t, func(t *testing.T) {
			s := newService(t)
			if entry != nil {
				s.directory.Store("new", entry)
			}
			sub := subscribe.To("order", s.handle, subscribe.OrderedWith("orders"))
			s.start(sub)
			s.publish("new", "1", cap.WithKey("k"))
			s.want(time.Minute)
			must(t, s.Stop(t.Context()))
			s.start(sub)
			s.directory.Store("new", "b")
			s.publish("new", "2", cap.WithKey("k"))
			s.publish("b", "other key", cap.WithKey("l"))
			s.want(time.Minute, "b:other key")
			wantText(t, s.Health(t.Context()).Notes, "home: ")

			failed := s.homeRows(storage.StateFailed).Rows[0]
			wantText(t, failed.LastError, reason)
			operators, err := s.Operators()
			must(t, err)
			_, err = operators[0].Retry(t.Context(), storage.Inbox, failed.ID.String())
			must(t, err)
			s.want(time.Minute, "b:1", "b:2")
		})
	}
}

// pairingTransport delivers messages in batches of at least two. It has one receiver.
type pairingTransport struct{ transport.Transport }

func (p pairingTransport) Receive(ctx context.Context, src transport.Source, deliver func(context.Context, []transport.Delivery)) error {
	var pending []transport.Delivery
	return p.Transport.Receive(ctx, src, func(ctx context.Context, batch []transport.Delivery) {
		pending = append(pending, batch...)
		if len(pending) >= 2 {
			deliver(ctx, pending)
			pending = nil
		}
	})
}

func TestKeyWaitsBehindAMessageOfItsBatchWithoutAShard(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newService(t)
		s.cfg.Options.FailedRetryCount = 10
		s.cfg.Options.Transport = pairingTransport{s.cfg.Options.Transport}
		s.start(subscribe.To("order", s.handle, subscribe.Ordered()))
		must(t, errors.Join(s.cfg.Options.Transport.Send(t.Context(), []*cap.Message{
			{ID: "1", Topic: "order", Headers: map[string]string{"tenant": "new", transport.HeaderKey: "k"}, Body: []byte(`"1"`)},
			{ID: "2", Topic: "order", Headers: map[string]string{"tenant": "b", transport.HeaderKey: "k"}, Body: []byte(`"2"`)},
		})...))
		s.want(5 * time.Second)
		s.directory.Store("new", "b")
		s.want(2*time.Minute, "b:1", "b:2")
	})
}

func TestKeyWaitsWhileTheHomeInboxCannotBeRead(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newService(t)
		var unreadable atomic.Bool
		s.cfg.Options.FailedRetryCount = 10
		s.cfg.Options.Storage = faultstore.Wrap(s.cfg.Options.Storage, faultstore.Hooks{Before: func(_ context.Context, c faultstore.Call) error {
			if unreadable.Load() && c.Method == "Heads" && c.Box == storage.Inbox {
				return errors.New("connection reset")
			}
			return nil
		}})
		s.start(subscribe.To("order", s.handle, subscribe.Ordered()))
		s.publish("new", "1", cap.WithKey("k"))
		s.want(5 * time.Second)
		unreadable.Store(true)
		s.publish("b", "2", cap.WithKey("k"))
		s.want(5 * time.Second)
		s.directory.Store("new", "b")
		unreadable.Store(false)
		s.want(2*time.Minute, "b:1", "b:2")
	})
}

// The shard gets the first message twice: from the insert that has timed out, and from the home bus.
func TestForeignMessageKeepsItsIdentityThroughTheHomeInbox(t *testing.T) {
	t.Parallel()
	for name, m := range map[string]*cap.Message{
		"no id":  {Topic: "order", Headers: map[string]string{}},
		"mapped": {ID: "1", Topic: "order", Headers: map[string]string{"binary": "\xff"}},
		"copied": {ID: "1", Topic: "order", Headers: map[string]string{transport.HeaderID: "1", transport.HeaderSentTime: "then", wire.HeaderArrivedOn: "1 order"}},
	} {
		synctest.Test(t, func(t *testing.T) {
			s := newService(t)
			s.cfg.Options.ForeignTopics = []string{"order"}
			if name == "mapped" {
				s.cfg.Options.MapForeign = func(m *cap.Message) (transport.Identity, error) {
					return transport.Identity{ID: fmt.Sprintf("%s-%x", m.ID, m.Headers["binary"])}, nil
				}
			}
			s.start(subscribe.To("order", s.handle))
			s.down.Store(true)
			m.Headers["tenant"], m.Body = "b", []byte(strconv.Quote(name))
			must(t, s.cfg.Options.Transport.Send(t.Context(), []*cap.Message{m})[0])
			s.want(4 * time.Second)
			s.down.Store(false)
			s.want(time.Minute, "b:"+name)
			if len(s.homeRows(storage.StateSucceeded).Rows) != 1 {
				t.Fatal("the home bus has not forwarded", name)
			}
		})
	}
}

func TestEncryptedBodyIsRoutedAndStaysEncrypted(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newService(t)
		keys, err := encryption.NewKeyRing("k", map[string][]byte{"k": []byte("0123456789abcdef0123456789abcdef")})
		must(t, err)
		s.cfg.Options.Encryption = encryption.New(encryption.Config{Keys: keys, Topics: []string{"#"}, Mode: encryption.RefusePlaintext})
		s.cfg.Options.Middleware = []subscribe.Middleware{func(next subscribe.Handler) subscribe.Handler {
			return subscribe.HandlerFunc(func(ctx context.Context, m *cap.Message) error {
				return errors.Join(s.handle(ctx, "middleware"), next.Handle(ctx, m))
			})
		}}
		s.directory.Store(`"secret"`, "b")
		s.cfg.ShardOfTenant, s.cfg.ShardOf = nil, func(ctx context.Context, m *cap.Message) (string, error) { return s.lookUp(ctx, string(m.Body)) }
		s.down.Store(true)
		s.start(subscribe.To("order", s.handle))
		s.publish("a", "secret")
		s.want(5 * time.Second)
		if bytes.Contains(s.homeRows().Rows[0].Body, []byte("secret")) {
			t.Fatal("the home inbox has the plaintext")
		}
		s.down.Store(false)
		s.want(time.Minute, "b:middleware", "b:secret")
	})
}

// lastDelivery passes a message to Source.Drain when receiving ends.
type lastDelivery struct {
	transport.Transport

	message *cap.Message
	acked   atomic.Bool
}

func (*lastDelivery) Traits() transport.Traits { return transport.Traits{Name: "draining"} }
func (d *lastDelivery) Message() *cap.Message  { return d.message }
func (*lastDelivery) Nack(time.Duration) error { return nil }

func (d *lastDelivery) Ack() error {
	d.acked.Store(true)
	return nil
}

func (d *lastDelivery) Receive(ctx context.Context, src transport.Source, _ func(context.Context, []transport.Delivery)) error {
	<-ctx.Done()
	src.Drain(context.WithoutCancel(ctx), []transport.Delivery{d})
	return nil
}

func TestDrainedDeliveryReachesItsShard(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newService(t)
		last := &lastDelivery{Transport: s.cfg.Options.Transport}
		last.message = &cap.Message{ID: "1", Topic: "order", Headers: map[string]string{"tenant": "b"}, Body: []byte(`"1"`)}
		s.cfg.Options.Transport = last
		s.start(subscribe.To("order", s.handle))
		must(t, s.Stop(t.Context()))
		if !last.acked.Load() || len(s.homeRows().Rows) > 0 {
			t.Fatal("the shard has not stored the message")
		}
		must(t, s.Start(t.Context()))
		s.want(time.Minute, "b:1")
	})
}

func TestSagaTimesOutUnlessItsReplyWaitsInTheHomeInbox(t *testing.T) {
	t.Parallel()
	for replies, want := range map[bool]saga.Status{true: saga.Completed, false: saga.Compensated} {
		synctest.Test(t, func(t *testing.T) {
			s := newService(t)
			s.cfg.Options.FailedRetryCount = 50
			def := saga.Definition[string]{Name: "checkout", Steps: []saga.Step[string]{{
				Name: "stock", Timeout: 10 * time.Second, Action: saga.Send("reserve", strings.ToLower), Compensate: saga.Send("release", strings.ToLower),
			}}}
			s.start(def.Coordinator(), saga.Participant("release", s.handle), saga.Participant("reserve", func(context.Context, string) error {
				if !replies {
					return subscribe.Snooze(time.Hour)
				}
				s.directory.Delete("b")
				return nil
			}))
			bus, err := s.Bus("b")
			must(t, err)
			ctx := cap.ContextWithTenant(t.Context(), "b")
			must(t, bus.InTx(ctx, func(ctx context.Context, tx cap.Tx) error {
				_, err := def.Start(ctx, bus, tx, "1", "lamp")
				return err
			}))
			pass(50 * time.Second)
			s.directory.Store("b", "b")
			pass(2 * time.Minute)
			if state, err := def.Get(ctx, bus, "1"); err != nil || state.Status != want {
				t.Fatalf("the saga is %s, want %s (%v)", state.Status, want, err)
			}
		})
	}
}

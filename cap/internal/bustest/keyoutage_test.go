package bustest

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/codec/encryption"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/saga"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/memqueue"
)

func TestUnreadableSignalDelaysOnlyTheDeadlinesOfItsTenant(t *testing.T) {
	t.Parallel()
	for _, cause := range []error{errOutage, encryption.ErrUnknownKey} {
		inService(t, func(s *service) {
			var keys vault
			def, subs := payment(new(journal))
			bus := s.start(func(o *cap.Options) { keys.in("")(o); o.FailedRetryCount, o.FailedRetryInterval = 50, time.Minute }, subs...)
			for _, name := range []string{"down", "fine"} {
				_, err := def.Start(s.as(name), bus, cap.NoTx, name, secret)
				s.must(err)
			}
			pass(5 * time.Second)
			keys.errs.Store("down", cause)
			s.must(def.Signal(s.as("down"), s.start(new(vault).in("")), cap.NoTx, "down", "approve", "yes"))
			pass(2 * time.Minute)
			s.wantStatus("fine", saga.Compensated)
			keys.errs.Clear()
			pass(2 * time.Minute)
			s.wantStatus("down", saga.Completed)
		})
	}
}

func (s *service) wantStatus(id string, want saga.Status) {
	s.Helper()
	stored, err := s.operator.Saga(s.Context(), "pay", id)
	if s.must(err); stored.Status != want {
		s.Errorf("saga %s is %s, want %s", id, stored.Status, want)
	}
}

func TestSagaFromBeforeEncryptionCanEndWithoutItsKey(t *testing.T) {
	t.Parallel()
	inService(t, func(s *service) {
		var keys vault
		def, subs := payment(new(journal))
		bus := s.start(nil, subs...)
		_, err := def.Start(s.as("acme"), bus, cap.NoTx, "old", secret)
		s.must(err)
		pass(time.Second)
		s.must(bus.Stop(s.Context()))
		keys.errs.Store("acme", encryption.ErrKeyDestroyed)
		s.start(keys.in(""), subs...)
		pass(2 * time.Minute)
		s.wantStatus("old", saga.NeedsAttention)
		_, err = s.operator.ResolveSaga(s.Context(), "pay", "old", "charge", "the tenant has left")
		s.must(err)
		pass(time.Minute)
		s.wantStatus("old", saga.Compensated)
	})
}

func TestWaitReplyWaitsForItsKey(t *testing.T) {
	t.Parallel()
	inService(t, func(s *service) {
		var keys vault
		bus := s.start(keys.in(""), subscribe.Reply("ask", echo), subscribe.Replies("answer"))
		id := s.ask(bus, "", secret)
		pass(5 * time.Second)
		keys.errs.Store("", errOutage)
		time.AfterFunc(40*time.Second, keys.errs.Clear)
		_, err := s.wait(bus, "", id)
		s.wantError(err, encryption.ErrUnavailable)
		_, err = s.wait(bus, "", id)
		s.must(err)
	})
}

func TestFailureCallbackThatWaitsForItsKeyDelaysNoOther(t *testing.T) {
	t.Parallel()
	for _, opts := range [][]subscribe.Option{nil, {subscribe.Ordered()}, {subscribe.Ordered(), subscribe.HoldOnFailure()}} {
		for _, restart := range []bool{false, true} {
			inService(t, func(s *service) {
				var keys vault
				var j journal
				configure := func(o *cap.Options) {
					o.Encryption, o.FailedRetryCount = encryption.New(encryption.Config{Keys: &keys, CacheTime: time.Second}), 1
					o.FailedThresholdCallback = func(ctx context.Context, f cap.FailedInfo) {
						_ = j.handle(ctx, strings.Trim(string(f.Message.Body), `"`))
					}
				}
				sub := subscribe.To("paid", func(context.Context, string) error {
					keys.errs.Store("down", errOutage)
					time.Sleep(2 * time.Second) // the cached key expires
					return errOutage
				}, opts...)
				bus := s.start(configure, sub)
				s.must(bus.Publish(s.as("down"), cap.NoTx, "paid", secret, cap.WithKey("a")))
				pass(time.Minute)
				s.must(bus.Publish(s.as("fine"), cap.NoTx, "paid", "other", cap.WithKey("b")))
				pass(testenv.Sized(10*time.Minute, 2*time.Minute))
				s.wantCalls(&j, "other")
				wantText(s, bus.Health(s.Context()).Reasons, "the key source is unavailable")
				if restart {
					s.must(bus.Stop(s.Context()))
					s.start(configure, sub)
				}
				keys.errs.Clear()
				pass(time.Minute)
				s.wantCalls(&j, secret)
			})
		}
	}
}

// parkingQueue supports subscribe.BrokerRetry, and parks a message when it first fails.
type parkingQueue struct{ *memqueue.Queue }

func (q parkingQueue) Traits() transport.Traits {
	traits := q.Queue.Traits()
	traits.BrokerRetry = true
	return traits
}

func (q parkingQueue) Receive(ctx context.Context, src transport.Source, deliver func(context.Context, []transport.Delivery)) error {
	src.Retry = nil
	return q.Queue.Receive(ctx, src, func(ctx context.Context, batch []transport.Delivery) {
		for _, d := range batch {
			deliver(ctx, []transport.Delivery{parkingDelivery{d}})
		}
	})
}

type parkingDelivery struct{ transport.Delivery }

func (parkingDelivery) Attempt() int                                { return 1 }
func (parkingDelivery) Redelivered() bool                           { return false }
func (d parkingDelivery) Fail(context.Context, error) (bool, error) { return true, d.Ack() }
func (d parkingDelivery) Park(context.Context, error) error         { return d.Ack() }

// A parked message has no row, so no poll could repeat its callback.
func TestFailureCallbackOfAParkedMessageWaitsForItsKey(t *testing.T) {
	t.Parallel()
	inService(t, func(s *service) {
		var keys vault
		var j journal
		bus := s.start(func(o *cap.Options) {
			keys.in("")(o)
			o.Transport = parkingQueue{s.queue}
			o.FailedThresholdCallback = func(ctx context.Context, f cap.FailedInfo) {
				_ = j.handle(ctx, strings.Trim(string(f.Message.Body), `"`))
			}
		}, subscribe.To("paid", func(context.Context, string) error {
			keys.errs.Store("", errOutage)
			time.Sleep(2 * time.Second) // the cached key expires
			return errOutage
		}, subscribe.BrokerRetry(1, time.Second)))
		s.must(bus.Publish(s.Context(), cap.NoTx, "paid", secret))
		pass(time.Minute)
		s.wantCalls(&j)
		keys.errs.Clear()
		pass(time.Minute)
		s.wantCalls(&j, secret)
	})
}

// sealingVault can deny the current key's id to the tenant "down", which can then only decrypt.
type sealingVault struct {
	vault

	denied atomic.Bool
}

func (v *sealingVault) CurrentKeyID(ctx context.Context, name string) (string, error) {
	if name == "down" && v.denied.Load() {
		return "", errOutage
	}
	return v.vault.CurrentKeyID(ctx, name)
}

func TestFailedSagaCommandThatWaitsForItsKeyDelaysNoOther(t *testing.T) {
	t.Parallel()
	inService(t, func(s *service) {
		var keys sealingVault
		var j journal
		def := saga.Definition[string]{Name: "pay", Steps: []saga.Step[string]{
			{Name: "charge", Action: saga.Send("charge", func(text string) string { return text }), Timeout: 24 * time.Hour},
		}}
		bus := s.start(func(o *cap.Options) {
			o.Encryption, o.FailedRetryCount = encryption.New(encryption.Config{Keys: &keys, CacheTime: time.Second}), 1
			o.FailedThresholdCallback = func(ctx context.Context, _ cap.FailedInfo) { _ = j.handle(ctx, cap.TenantFromContext(ctx)) }
		}, def.Coordinator(), saga.Participant("charge", func(context.Context, string) error {
			keys.denied.Store(true)
			time.Sleep(2 * time.Second) // the cached id expires
			return errOutage
		}))
		for _, name := range []string{"down", "fine"} {
			_, err := def.Start(s.as(name), bus, cap.NoTx, name, secret)
			s.must(err)
			pass(time.Minute)
		}
		s.wantCalls(&j, "fine")
		s.wantStatus("fine", saga.Compensated)
		s.wantStatus("down", saga.Running)
		keys.denied.Store(false)
		pass(time.Minute)
		s.wantCalls(&j, "down")
		s.wantStatus("down", saga.Compensated)
	})
}

func TestScheduleCatchesUpAfterAKeyOutage(t *testing.T) {
	t.Parallel()
	for _, cause := range []error{errOutage, encryption.ErrUnknownKey} {
		inService(t, func(s *service) {
			var keys vault
			var j journal
			keys.errs.Store("", cause)
			bus := s.start(func(o *cap.Options) {
				keys.in("")(o)
				o.Schedules = []cap.Schedule{{Name: "bill", Every: 2 * time.Minute, Topic: "bill", Payload: secret}}
			}, subscribe.To("bill", j.handle))
			pass(210 * time.Second)
			wantText(s, bus.Health(s.Context()).Reasons, cause.Error())
			keys.errs.Clear()
			pass(10 * time.Second)
			s.wantCalls(&j, secret)
			s.wantNoSecret()
		})
	}
}

// hangingVault does not answer for any tenant.
type hangingVault struct{ vault }

func (*hangingVault) Key(ctx context.Context, _, _ string) ([]byte, error) {
	<-ctx.Done()
	return nil, ctx.Err()
}

func TestKeySourceThatHangsLeavesWorkersForOtherTopics(t *testing.T) {
	t.Parallel()
	inService(t, func(s *service) {
		var j journal
		reader := s.start(func(o *cap.Options) {
			o.Concurrency, o.Encryption = 1, encryption.New(encryption.Config{Keys: new(hangingVault)})
		}, subscribe.To("#", j.handle))
		writer := s.start(new(vault).in("", "paid"))
		for range 100 {
			s.must(writer.Publish(s.as(cap.NewID()), cap.NoTx, "paid", secret))
		}
		pass(3 * time.Minute)
		for range 5 {
			s.must(writer.Publish(s.Context(), cap.NoTx, "public", "news"))
			pass(3 * time.Second)
			s.wantCalls(&j, "news")
		}
		s.must(reader.Stop(s.Context()))
		pass(time.Minute)
	})
}

// countingVault counts the fetches of keys.
type countingVault struct {
	vault

	fetches atomic.Int64
}

func (v *countingVault) Key(ctx context.Context, name, id string) ([]byte, error) {
	v.fetches.Add(1)
	return v.vault.Key(ctx, name, id)
}

func TestRetriesSlowDownInALongKeyOutage(t *testing.T) {
	t.Parallel()
	inService(t, func(s *service) {
		var keys countingVault
		var j journal
		keys.errs.Store("", errOutage)
		bus := s.start(func(o *cap.Options) { o.Encryption = encryption.New(encryption.Config{Keys: &keys}) }, subscribe.To("paid", j.handle))
		s.must(s.start(new(vault).in("")).Publish(s.Context(), cap.NoTx, "paid", secret))
		pass(20 * time.Minute)
		keys.fetches.Store(0)
		for range 12 {
			pass(10 * time.Second)
			wantText(s, bus.Health(s.Context()).Reasons, "the key source is unavailable")
		}
		if n := keys.fetches.Load(); n > 5 {
			s.Errorf("%d retries in two minutes, want at most 5", n)
		}
		keys.errs.Clear()
		pass(30 * time.Second)
		s.wantCalls(&j, secret)
	})
}

// slowVault takes three seconds for each key.
type slowVault struct{ vault }

func (v *slowVault) Key(ctx context.Context, name, id string) ([]byte, error) {
	time.Sleep(3 * time.Second)
	return v.vault.Key(ctx, name, id)
}

func TestWaitForAKeyDoesNotCountTowardsTheTimeout(t *testing.T) {
	t.Parallel()
	for _, timeout := range []time.Duration{2 * time.Second, 4 * time.Second} {
		inService(t, func(s *service) {
			var j journal
			handle := func(ctx context.Context, text string) error {
				if time.Sleep(timeout - time.Millisecond); ctx.Err() != nil {
					return ctx.Err()
				}
				if time.Sleep(2 * time.Millisecond); ctx.Err() == nil {
					s.Error("the timeout has not ended the context")
				}
				return j.handle(ctx, text)
			}
			s.start(func(o *cap.Options) {
				o.Encryption = encryption.New(encryption.Config{Keys: new(slowVault), CacheTime: time.Second})
				o.HandlerTimeout, o.FailedRetryCount = timeout, 1
			}, subscribe.To("plain", handle), subscribe.To("broadcast", handle, subscribe.Broadcast(func(context.Context) {})),
				subscribe.ToBatch("batch", func(ctx context.Context, texts []string) error { return handle(ctx, texts[0]) }))
			writer := s.start(new(vault).in(""))
			for _, topic := range []string{"plain", "batch", "broadcast"} {
				s.must(writer.Publish(s.Context(), cap.NoTx, topic, topic))
				pass(time.Minute)
				s.wantCalls(&j, topic)
			}
		})
	}
}

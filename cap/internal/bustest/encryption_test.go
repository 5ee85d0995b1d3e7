package bustest

import (
	"bytes"
	"context"
	"crypto/sha256"
	"errors"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/captest"
	"github.com/capbus/gocap/codec/encryption"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/subscribe"
)

const secret = "4111-1111"

var errOutage = errors.New("connection refused")

// vault has a key for each tenant, or an error in its place.
type vault struct{ errs sync.Map }

func (*vault) CurrentKeyID(context.Context, string) (string, error) { return "k1", nil }

func (v *vault) Key(_ context.Context, name, id string) ([]byte, error) {
	if err, ok := v.errs.Load(name); ok {
		return nil, err.(error)
	}
	key := sha256.Sum256([]byte(name + id))
	return key[:], nil
}

func (v *vault) in(mode encryption.Mode, topics ...string) func(*cap.Options) {
	return func(o *cap.Options) {
		o.Encryption = encryption.New(encryption.Config{Keys: v, Mode: mode, Topics: topics, CacheTime: time.Second})
	}
}

func (s *service) wantNoSecret() {
	s.Helper()
	for _, r := range slices.Concat(s.store.Records(storage.Outbox), s.store.Records(storage.Inbox)) {
		if bytes.Contains(r.Body, []byte(secret)) {
			s.Errorf("a message of %s is readable: %s", r.Topic, r.Body)
		}
	}
}

func TestEveryKindOfHandlerWaitsForItsKey(t *testing.T) {
	t.Parallel()
	for name, opt := range map[string]subscribe.Option{
		"plain": subscribe.Name("n"), "batch": nil, "shared": subscribe.SharedTx(8), "ordered": subscribe.Ordered(),
		"limited": subscribe.RateLimit(10, time.Second),
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			inService(t, func(s *service) {
				var keys vault
				var j journal
				sub := subscribe.To("paid", j.handle, opt)
				if opt == nil {
					sub = subscribe.ToBatch("paid", func(ctx context.Context, texts []string) error { return j.handle(ctx, strings.Join(texts, "")) })
				}
				keys.errs.Store("acme", errOutage)
				reader := s.start(func(o *cap.Options) { keys.in("")(o); o.FailedRetryCount = 1 }, sub)
				s.wantError(reader.Publish(s.as("acme"), cap.NoTx, "paid", secret), encryption.ErrUnavailable)
				writer := s.start(new(vault).in(""))
				for _, name := range []string{"acme", "zeta"} {
					s.must(writer.Publish(s.as(name), cap.NoTx, "paid", name+secret, cap.WithKey(name)))
				}
				pass(2 * time.Minute)
				s.wantCalls(&j, "zeta"+secret)
				wantText(s, reader.Health(s.Context()).Reasons, `of tenant "acme": the key source is unavailable: connection refused`)
				instances, err := s.operator.Instances(s.Context())
				s.must(err)
				wantText(s, instances, "the key source is unavailable")

				keys.errs.Clear()
				pass(10 * time.Second)
				s.wantCalls(&j, "acme"+secret)
				if h := reader.Health(s.Context()); !h.OK {
					s.Errorf("after the outage: %q", h.Reasons)
				}
				s.wantNoSecret()
			})
		})
	}
}

func TestDecryptionFailuresAreToldApart(t *testing.T) {
	t.Parallel()
	inService(t, func(s *service) {
		var keys vault
		var j journal
		keys.errs.Store("unknown", encryption.ErrUnknownKey)
		keys.errs.Store("destroyed", encryption.ErrKeyDestroyed)
		s.start(keys.in(encryption.RefusePlaintext), subscribe.To("#", j.handle))
		cipher := encryption.New(encryption.Config{Keys: new(vault)})
		for topic, c := range map[string]struct {
			change func(*cap.Message)
			state  operator.State
			reason error
		}{
			"unknown":   {func(*cap.Message) {}, operator.Retrying, encryption.ErrUnknownKey},
			"destroyed": {func(*cap.Message) {}, operator.Failed, encryption.ErrKeyDestroyed},
			"body":      {func(m *cap.Message) { m.Body[len(m.Body)-1]++ }, operator.Failed, encryption.ErrChanged},
			"id":        {func(m *cap.Message) { m.ID = cap.NewID() }, operator.Failed, encryption.ErrChanged},
			"tenant":    {func(m *cap.Message) { m.Headers["tenant"] = "other" }, operator.Failed, encryption.ErrChanged},
			"plaintext": {func(m *cap.Message) { m.Body = []byte(`"x"`) }, operator.Failed, encryption.ErrPlaintext},
		} {
			m := &cap.Message{ID: cap.NewID(), Topic: topic, Headers: map[string]string{"tenant": topic}, Body: []byte(`"x"`)}
			var err error
			m.Body, err = cipher.Seal(s.Context(), m, "tenant")
			s.must(err)
			c.change(m)
			s.must(s.queue.Send(s.Context(), []*cap.Message{m})[0])
			pass(time.Second)
			if row := s.received(topic); row.State != c.state || !strings.Contains(row.LastError, c.reason.Error()) {
				s.Errorf("%s is %v: %s", topic, row.State, row.LastError)
			}
		}
		s.wantCalls(&j)
	})
}

func TestEachStepOfAnEncryptionRollout(t *testing.T) {
	t.Parallel()
	inService(t, func(s *service) {
		var keys vault
		var j journal
		// Each step handles the delayed message of the one before.
		step := func(options func(*cap.Options), publishes string, handles ...string) {
			bus := s.start(options, subscribe.To("#", j.handle))
			pass(90 * time.Second)
			s.wantCalls(&j, handles...)
			s.must(bus.Publish(s.Context(), cap.NoTx, publishes, publishes, cap.WithDelay(time.Minute)))
			s.must(bus.Stop(s.Context()))
		}
		step(nil, "none")
		step(keys.in(encryption.DecryptOnly), "readers", "none")
		step(keys.in(encryption.Encrypt), "writers", "readers")
		step(keys.in(encryption.RefusePlaintext), "strict", "writers")
		step(keys.in(encryption.DecryptOnly), "back", "strict")
		step(keys.in(encryption.RefusePlaintext), "early") // the plaintext has not drained
		_, err := s.operator.Retry(s.Context(), operator.Received, s.received("back").ID)
		s.must(err)
		step(nil, "keyless", "back")
		wantText(s, s.received("early").LastError, "Options.Encryption is not set")
		step(keys.in(encryption.DecryptOnly), "end", "early", "keyless")
		for topic, want := range map[string]string{"readers": "", "writers": "k1", "strict": "k1", "back": ""} {
			if got := s.received(topic).EncryptionKeyID; got != want {
				s.Errorf("%s has the key %q, want %q", topic, got, want)
			}
		}
	})
}

func TestEncryptedTopicsWithPrefixRepliesAndCallback(t *testing.T) {
	t.Parallel()
	inService(t, func(s *service) {
		var j journal
		bus := s.start(func(o *cap.Options) {
			new(vault).in(encryption.RefusePlaintext, "ask", "card.*")(o)
			o.TopicNamePrefix, o.MaxBodySize = "eu", 100
			o.FailedThresholdCallback = func(ctx context.Context, f cap.FailedInfo) { _ = j.handle(ctx, string(f.Message.Body)) }
		}, subscribe.Reply("ask", echo), subscribe.Replies("answer"), subscribe.To("public", j.handle),
			subscribe.To("card.added", func(context.Context, string) error { return subscribe.Reject(nil) }))
		wantText(s, captest.RequireReply[string](s, bus, "answer", s.ask(bus, "", secret)), "re: "+secret)
		wantText(s, captest.RequirePublished[string](s, bus, "eu.ask"), secret)
		s.must(bus.Publish(s.Context(), cap.NoTx, "card.added", secret))
		pass(time.Second)
		s.must(bus.Publish(s.Context(), cap.NoTx, "public", "news"))
		pass(time.Second)
		s.wantCalls(&j, strconv.Quote(secret), "news")
		wantText(s, string(s.received("eu.public").Body), "news")
		s.wantNoSecret()
		wantText(s, bus.Publish(s.Context(), cap.NoTx, "ask", strings.Repeat("x", 90)), "the encrypted body has")
		if found, err := (operator.Services{s.operator}).Search(s.Context(), operator.Search{Text: "alice"}); err != nil || found.Encrypted != 6 {
			s.Errorf("the search has counted %d encrypted bodies, want 6: %v", found.Encrypted, err)
		}
	})
}

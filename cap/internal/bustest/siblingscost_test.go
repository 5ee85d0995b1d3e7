package bustest

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/internal/message/ids"
	"github.com/capbus/gocap/internal/message/wire"
	"github.com/capbus/gocap/internal/testkit/faultstore"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/subscribe"
)

// topicOf takes the name of a subscription, which is its topic, and perhaps a slash and a further word.
func topicOf(name string) string {
	topic, _, _ := strings.Cut(name, "/")
	return topic
}

// storeUnowned stores inbox rows as a role does that lacks their subscriptions. Each text is a subscription and a key,
// followed by anything.
func (s *service) storeUnowned(texts ...string) {
	s.Helper()
	member, err := s.store.Join(s.Context(), storage.Instance{Box: storage.Inbox, Version: "v1", Lease: time.Minute})
	s.must(err)
	for _, text := range texts {
		words := strings.Fields(text)
		_, err := member.Accept(s.Context(), &storage.Record{
			ID: ids.New(), Version: "v1", Group: "test", Subscriber: words[0], Topic: topicOf(words[0]), MessageID: text, Key: wire.ScopedKey(words[1], "shop", ""),
			Headers: []byte("{}"), Body: fmt.Appendf(nil, "%q", text), Shared: true,
		})
		s.must(err)
	}
	s.must(member.Leave(s.Context()))
}

// withLatency lets each call of the storage take a time, and counts the reads of heads.
func (s *service) withLatency(latency time.Duration, reads *atomic.Int64) func(*cap.Options) {
	hooks := faultstore.Hooks{Before: func(_ context.Context, c faultstore.Call) error {
		if strings.HasSuffix(c.Method, "Heads") {
			reads.Add(1)
		}
		time.Sleep(latency)
		return nil
	}}
	return func(o *cap.Options) {
		quiet(o)
		o.TenantHeader = ""
		o.Storage = faultstore.Wrap(s.store, hooks)
	}
}

func TestBusyKeyInSeveralSiblingsNeedsNoPollForEachMessage(t *testing.T) {
	t.Parallel()
	const messages = 1000
	for _, siblings := range []int{2, 5} {
		inService(t, func(s *service) {
			var j journal
			var reads atomic.Int64
			var subs []subscribe.Subscription
			var texts []string
			for n := range messages {
				topic := fmt.Sprint("t", n%siblings)
				texts = append(texts, fmt.Sprint(topic, " k ", n))
				if n < siblings {
					subs = append(subs, subscribe.To(topic, j.handle))
				}
			}
			s.storeUnowned(texts...)
			s.start(s.withLatency(time.Millisecond, &reads), subs...)
			pass(20 * time.Second)
			s.wantCalls(&j, texts...)
			if reads.Load() > messages/2 {
				s.Errorf("%d siblings have read heads %d times", siblings, reads.Load())
			}
		})
	}
}

// The two subscriptions of "placed" are no siblings of each other. Every other pair is, and some attempts snooze.
func TestRowThatWasReadAheadWaitsForAllItsSiblings(t *testing.T) {
	t.Parallel()
	for seed := range testenv.Sized[uint64](12, 3) {
		inService(t, func(s *service) {
			random := rand.New(rand.NewPCG(seed, 0)) //nolint:gosec // seeded
			names := []string{"placed/charge", "paid", "cancelled", "placed/mail"}[:3+seed%2]
			var unfinished []string
			for n := range 300 {
				unfinished = append(unfinished, fmt.Sprint(names[random.IntN(len(names))], " k", n%2, " ", n))
			}
			s.storeUnowned(unfinished...)
			var mu sync.Mutex
			begin := func(text string) (took time.Duration, fails bool) {
				mu.Lock()
				defer mu.Unlock()
				own := strings.Fields(text)
				for _, earlier := range unfinished[:slices.Index(unfinished, text)] {
					other := strings.Fields(earlier)
					if other[1] == own[1] && (other[0] == own[0] || topicOf(other[0]) != topicOf(own[0])) {
						s.Errorf("seed %d: %q has started before %q has finished", seed, text, earlier)
					}
				}
				return time.Duration(random.IntN(8)) * time.Millisecond, random.IntN(20) == 0
			}
			handle := func(_ context.Context, text string) error {
				took, fails := begin(text)
				time.Sleep(took)
				if fails {
					return subscribe.Snooze(time.Millisecond + 10*took)
				}
				mu.Lock()
				defer mu.Unlock()
				unfinished = slices.DeleteFunc(unfinished, func(other string) bool { return other == text })
				return nil
			}
			var subs []subscribe.Subscription
			for _, name := range names {
				subs = append(subs, subscribe.To(topicOf(name), handle, subscribe.Name(name)))
			}
			for range 1 + seed%3 {
				s.start(s.withLatency(time.Millisecond, new(atomic.Int64)), subs...)
			}
			pass(2 * time.Minute)
			mu.Lock()
			defer mu.Unlock()
			if len(unfinished) > 0 {
				s.Errorf("seed %d: %d messages are left", seed, len(unfinished))
			}
		})
	}
}

// A page of keys takes 100 ms. Another role stores the messages, so only a scan can find them.
func TestKeysBehindAPausedSiblingDelayNoOtherKey(t *testing.T) {
	t.Parallel()
	inService(t, func(s *service) {
		var j journal
		slow := s.withLatency(50*time.Millisecond, new(atomic.Int64))
		s.start(func(o *cap.Options) {
			slow(o)
			o.BatchSize = 50
		}, subscribe.To("placed", j.handle), subscribe.To("paid", j.handle), subscribe.To("registered", j.handle))
		s.pauseSubscription("placed")
		s.storeUnowned(slices.Concat(numbered("placed", 0, 1000), numbered("paid", 0, 1000))...)
		pass(time.Minute)
		for n := range 20 {
			text := fmt.Sprint([]string{"registered", "paid"}[n%2], " ", 50*n, "b")
			s.storeUnowned(text)
			pass(2 * time.Second)
			s.wantCalls(&j, text)
		}
	})
}

package capshard_test

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/capshard"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/memqueue"
)

func (s *service) inOrder(topics ...string) (subs []subscribe.Subscription) {
	for _, topic := range topics {
		subs = append(subs, subscribe.To(topic, s.handle, subscribe.OrderedWith("products")))
	}
	return subs
}

func TestRolloutThatAddsAHandlerKeepsTheOrder(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newService(t)
		queue := s.cfg.Options.Transport.(*memqueue.Queue)
		s.start(s.inOrder("changed")...)
		var routed []string
		var publisher sync.WaitGroup
		publisher.Go(func() {
			for n := range 60 {
				topic := []string{"changed", "deleted"}[n%2]
				text := fmt.Sprint(topic, n)
				headers := map[string]string{"tenant": "a", transport.HeaderKey: "k"}
				if queue.Inject(&cap.Message{ID: text, Topic: topic, Body: fmt.Appendf(nil, "%q", text), Headers: headers}) > 0 {
					routed = append(routed, "a:"+text)
				}
				time.Sleep(200 * time.Millisecond)
			}
		})
		s.cfg.Options.Registry = &subscribe.Registry{}
		s.start(s.inOrder("changed", "deleted")...)
		publisher.Wait()
		wantText(t, routed, "deleted59")
		s.want(10*time.Minute, routed...)
	})
}

func TestNewHandlerInAnOrderNeedsTimeAndEveryShard(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newService(t)
		s.start(s.inOrder("changed")...)
		s.cfg.Options.Subscriptions = s.inOrder("changed", "deleted")
		s.cfg.Options.Registry = &subscribe.Registry{}
		next, err := capshard.New(s.cfg)
		must(t, err)
		brief, cancel := context.WithTimeout(t.Context(), 900*time.Millisecond)
		defer cancel()
		wantText(t, next.Start(brief), "give Start at least 15s")
		s.down.Store(true)
		wantText(t, next.Start(t.Context()), "in every shard: b: ")
		s.down.Store(false)
		enough, cancel := context.WithTimeout(t.Context(), 15*time.Second)
		defer cancel()
		must(t, next.Start(enough))
		must(t, next.Stop(t.Context()))
	})
}

package capshard_test

import (
	"context"
	"errors"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/storage/memstore"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/memqueue"
)

func TestShardKeepsTheDefaultOrderOfEachPublisher(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newService(t)
		s.cfg.Options.FailedRetryCount = 1000
		var repaired atomic.Bool
		s.start(subscribe.To("order", func(ctx context.Context, text string) error {
			if text == "1" && !repaired.Load() {
				return errors.New("conflict")
			}
			return s.handle(ctx, text)
		}))
		s.publish("a", "1", cap.WithKey("k"))
		s.publish("a", "2", cap.WithKey("k"))
		s.want(time.Minute)

		other, err := cap.New(cap.Options{Storage: memstore.New(memstore.Config{}), Transport: s.cfg.Options.Transport, Registry: &subscribe.Registry{}})
		must(t, err)
		must(t, other.Start(t.Context()))
		defer func() { must(t, other.Stop(t.Context())) }()
		must(t, other.Publish(t.Context(), cap.NoTx, "order", "other", cap.WithKey("k"), cap.WithHeader("tenant", "a")))
		s.want(time.Minute, "a:other")
		repaired.Store(true)
		s.want(5*time.Minute, "a:1", "a:2")
	})
}

// withoutOrderedGroups cannot give a group a single receiver.
type withoutOrderedGroups struct{ *memqueue.Queue }

func (q withoutOrderedGroups) Traits() transport.Traits {
	traits := q.Queue.Traits()
	traits.SingleActive = false
	return traits
}

func TestShardNotesALostOrderAtTheFirstKey(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newService(t)
		s.cfg.Options.Transport = withoutOrderedGroups{memqueue.New(memqueue.Config{})}
		s.start(subscribe.To("order", s.handle))
		shard, err := s.Bus("a")
		must(t, err)
		noted := func() bool {
			return slices.ContainsFunc(shard.Health(t.Context()).Notes, func(note string) bool { return strings.Contains(note, "subscribe.Unordered") })
		}
		s.publish("a", "without a key")
		s.want(time.Minute, "a:without a key")
		if noted() {
			t.Error("the lost order is noted before the first key")
		}
		s.publish("a", "keyed", cap.WithKey("k"))
		s.want(time.Minute, "a:keyed")
		if !noted() {
			t.Error("the lost order is not noted")
		}
	})
}

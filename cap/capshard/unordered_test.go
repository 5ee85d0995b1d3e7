package capshard_test

import (
	"context"
	"testing"
	"testing/synctest"

	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/memqueue"
)

// sourceSpy reports the source of each receiver.
type sourceSpy struct {
	*memqueue.Queue

	sources chan transport.Source
}

func (s sourceSpy) Receive(ctx context.Context, src transport.Source, deliver func(context.Context, []transport.Delivery)) error {
	s.sources <- src
	return s.Queue.Receive(ctx, src, deliver)
}

func TestASourceIsUnorderedIfAllItsSubscriptionsAre(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newService(t)
		spy := sourceSpy{memqueue.New(memqueue.Config{}), make(chan transport.Source, 2)}
		s.cfg.Options.Transport = spy
		s.start(subscribe.To("a", s.handle), subscribe.To("b", s.handle, subscribe.Unordered()),
			subscribe.To("a", s.handle, subscribe.Group("all"), subscribe.Unordered()))
		for range 2 {
			if src := <-spy.sources; src.Unordered != (src.Group == "all.v1") {
				t.Errorf("Unordered of %s is %t", src.Group, src.Unordered)
			}
		}
	})
}

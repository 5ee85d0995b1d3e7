package capshard_test

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport/memqueue"
)

func TestSubscriptionWithoutAnInstanceCollectsInItsShard(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		web := newService(t)
		web.cfg.Options.Transport = unbindingBroker{memqueue.New(memqueue.Config{Linger: time.Hour}), web}
		worker := web.process()
		worker.cfg.Options.Transport = web.cfg.Options.Transport
		audit, charge := subscribe.To("#", web.handle), subscribe.To("order", worker.handle)
		worker.start(audit, charge)
		must(t, worker.Stop(t.Context()))
		web.start(audit)
		web.publish("b", "1", cap.WithKey("k"))
		pass(5 * time.Second)
		web.down.Store(true)
		web.publish("b", "2", cap.WithKey("k"))
		pass(5 * time.Second)
		web.publish("b", "3", cap.WithKey("k"))
		pass(24 * time.Minute)
		web.down.Store(false)
		pass(40 * time.Second)
		web.publish("b", "4", cap.WithKey("k"))
		pass(10 * time.Minute)
		worker.start(audit, charge)
		worker.want(time.Minute, "b:1", "b:2", "b:3", "b:4")
	})
}

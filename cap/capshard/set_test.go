package capshard_test

import (
	"context"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/capshard"
	"github.com/capbus/gocap/internal/testkit/faultstore"
	"github.com/capbus/gocap/saga"
	"github.com/capbus/gocap/storage/memstore"
	"github.com/capbus/gocap/subscribe"
)

func TestNewRefusesWhatItCannotSupport(t *testing.T) {
	t.Parallel()
	handle := func(context.Context, string) error { return nil }
	with := func(sub subscribe.Subscription) func(*capshard.Config) {
		return func(c *capshard.Config) {
			must(t, c.Options.Registry.Add(sub))
			c.ShardOfTenant, c.ShardOf = nil, func(context.Context, *cap.Message) (string, error) { return "a", nil }
		}
	}
	for reason, change := range map[string]func(*capshard.Config){
		"BrokerRetry has no inbox":   with(subscribe.To("order", handle, subscribe.BrokerRetry(1, time.Second))),
		"Sequential cannot":          with(subscribe.To("order", handle, subscribe.Sequential("all"))),
		"use ShardOfTenant":          with(saga.Participant("order", handle)),
		"exactly one of":             func(c *capshard.Config) { c.ShardOfTenant = nil },
		"needs Options.TenantHeader": func(c *capshard.Config) { c.Options.TenantHeader = "" },
		"Transport is required":      func(c *capshard.Config) { c.Options.Transport = nil },
		"Shards is empty":            func(c *capshard.Config) { c.Shards = nil },
		`the name "home"`:            func(c *capshard.Config) { c.Shards["home"] = c.Shards["a"] },
		"b: cap: Options.Storage":    func(c *capshard.Config) { c.Shards["b"] = nil },
	} {
		synctest.Test(t, func(t *testing.T) {
			s := newService(t)
			change(&s.cfg)
			_, err := capshard.New(s.cfg)
			wantText(t, err, reason)
		})
	}
}

func TestStartFails(t *testing.T) {
	t.Parallel()
	for reason, change := range map[string]func(*service){
		"its tables are those of home": func(s *service) { s.cfg.Shards["b"] = s.cfg.Options.Storage },
		"tables of their own":          func(s *service) { s.cfg.Shards["b"] = s.cfg.Shards["a"] },
		"b: connection refused": func(s *service) {
			delete(s.cfg.Shards, "a")
			s.down.Store(true)
		},
	} {
		synctest.Test(t, func(t *testing.T) {
			s := newService(t)
			change(s)
			set, err := capshard.New(s.cfg)
			must(t, err)
			wantText(t, set.Start(t.Context()), reason)
		})
	}
}

func TestLateSubscriptionIsReported(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newService(t)
		set, err := capshard.New(s.cfg)
		must(t, err)
		must(t, s.cfg.Options.Registry.Add(subscribe.To("order", s.handle)))
		wantText(t, set.Start(t.Context()), "registered after")
	})
}

func TestShardThatCannotStartJoinsLater(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newService(t)
		s.cfg.Shards["hangs"] = faultstore.Wrap(memstore.New(memstore.Config{}), faultstore.Hooks{Before: func(ctx context.Context, _ faultstore.Call) error {
			<-ctx.Done()
			return ctx.Err()
		}})
		s.down.Store(true)
		s.start(subscribe.To("order", s.handle, subscribe.Ordered()))
		s.publish("b", "1", cap.WithKey("k"))
		s.publish("a", "1")
		s.want(2*time.Minute, "a:1")
		wantText(t, s.Health(t.Context()).Reasons, "b: connection refused")
		s.down.Store(false)
		pass(11 * time.Second)
		s.publish("b", "2", cap.WithKey("k"))
		s.want(time.Minute, "b:1", "b:2")
	})
}

func TestHomeServesSchedulesBroadcastsAndReplies(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		s := newService(t)
		s.cfg.Options.Schedules = []cap.Schedule{{Name: "tick", Every: time.Minute, Topic: "tick", Payload: "tick"}}
		s.start(subscribe.To("tick", s.handle, subscribe.Broadcast(func(context.Context) {})), subscribe.Replies("answer"),
			subscribe.Reply("order", func(ctx context.Context, _ string) (string, error) { return capshard.NameFromContext(ctx), nil }))
		id := cap.NewID()
		s.publish("b", "1", cap.WithID(id), cap.WithReplyTo("answer"))
		if shard, err := cap.WaitReply[string](cap.ContextWithTenant(t.Context(), "b"), s.Home(), "answer", id); shard != "b" {
			t.Fatalf("the reply is %q (%v)", shard, err)
		}
		s.want(90*time.Second, ":tick")
	})
}

// Package format5 extends the application of the upgrade tests with what 0.5.0 first stored: encrypted
// bodies and sagas, lifetimes, replies and broadcasts. It must compile against that release.
package format5

import (
	"bytes"
	"context"
	"encoding/json"
	"sync"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/codec/encryption"
	"github.com/capbus/gocap/integration/upgrade/service"
	"github.com/capbus/gocap/integration/upgrade/service/format4"
	"github.com/capbus/gocap/subscribe"
)

// Features implements service.Features.
type Features struct {
	*format4.Features

	broadcasts sync.Map // the set of texts that the instance has handled
}

// New returns the features for one instance.
func New() *Features { return &Features{Features: format4.New()} }

// Configure implements service.Features.
func (f *Features) Configure(c service.Config, o *cap.Options) {
	f.Features.Configure(c, o)
	if c.Encryption != "" {
		keys, _ := encryption.NewKeyRing("k1", map[string][]byte{"k1": bytes.Repeat([]byte{1}, encryption.KeySize)}) // cap.New refuses nil
		o.Encryption = encryption.New(encryption.Config{Keys: keys, Mode: encryption.Mode(c.Encryption)})
	}
}

// Subscriptions implements service.Features.
func (f *Features) Subscriptions(c service.Config, db service.Database) map[string][]subscribe.Subscription {
	groups, group := f.Features.Subscriptions(c, db), subscribe.Group("fanout")
	groups["fanout"] = []subscribe.Subscription{
		subscribe.Reply("question", func(_ context.Context, text string) (int, error) { return len(text), nil }, group),
		subscribe.Replies("answer", group),
		subscribe.To("news", func(_ context.Context, text string) error {
			f.broadcasts.Store(text, true)
			return nil
		}, group, subscribe.Broadcast(func(context.Context) {})),
	}
	return groups
}

// Execute implements service.Features.
func (f *Features) Execute(ctx context.Context, bus *cap.Bus, c service.Command, reply *service.Reply) (err error) {
	switch c.Op {
	case "publish with lifetime": // the event's delay is the lifetime
		e := c.Events[0]
		return bus.Publish(ctx, cap.NoTx, "plain.event", e, cap.WithHeader("name", e.Name), cap.WithLifetime(e.Delay))
	case "ask": // the arguments are an id and a text, whose length is the reply
		return bus.Publish(ctx, cap.NoTx, "question", c.Args[1], cap.WithID(c.Args[0]), cap.WithReplyTo("answer"))
	case "wait for reply":
		reply.State, err = cap.WaitReply[json.RawMessage](ctx, bus, "answer", c.Args[0])
		return err
	case "broadcast":
		return bus.Publish(ctx, cap.NoTx, "news", c.Args[0])
	case "has broadcast":
		_, handled := f.broadcasts.Load(c.Args[0])
		reply.State, err = json.Marshal(handled)
		return err
	}
	return f.Features.Execute(ctx, bus, c, reply)
}

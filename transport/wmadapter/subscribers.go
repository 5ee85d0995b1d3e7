package wmadapter

import (
	"context"
	"errors"
	"sync"

	"github.com/ThreeDotsLabs/watermill/message"
)

// Shared returns a Config.Subscriber for subscribers without consumer groups. Every
// Receive uses sub and leaves it open.
func Shared(sub message.Subscriber) func(group string) (message.Subscriber, error) {
	return func(string) (message.Subscriber, error) { return shared{sub}, nil }
}

type shared struct{ message.Subscriber }

func (shared) Close() error { return nil }

// PerTopic returns a Config.Subscriber that opens one subscriber per topic of a group.
// Use it when a topic-specific setting, such as a durable consumer name, is part of
// the subscriber's configuration. The name is the result of Config.TopicName.
func PerTopic(open func(group, name string) (message.Subscriber, error)) func(group string) (message.Subscriber, error) {
	return func(group string) (message.Subscriber, error) { return &perTopic{group: group, open: open}, nil }
}

type perTopic struct {
	group string
	open  func(group, name string) (message.Subscriber, error)

	mu     sync.Mutex
	subs   []message.Subscriber
	closed bool
}

// Subscribe opens a subscriber and subscribes with it.
func (p *perTopic) Subscribe(ctx context.Context, name string) (<-chan *message.Message, error) {
	sub, err := p.open(p.group, name)
	if err != nil {
		return nil, err
	}
	if sub == nil {
		return nil, errors.New("the function given to PerTopic returned nil")
	}
	p.mu.Lock()
	closed := p.closed
	p.subs = append(p.subs, sub)
	p.mu.Unlock()
	if closed {
		return nil, errors.Join(errEnded, sub.Close())
	}
	return sub.Subscribe(ctx, name)
}

// Close closes all subscribers at once.
func (p *perTopic) Close() error {
	p.mu.Lock()
	p.closed = true
	subs := p.subs
	p.mu.Unlock()
	errs := make([]error, len(subs))
	var all sync.WaitGroup
	for i, sub := range subs {
		all.Go(func() { guarded(func() error { return sub.Close() }, func(err error) { errs[i] = err }) })
	}
	all.Wait()
	return errors.Join(errs...)
}

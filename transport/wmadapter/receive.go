package wmadapter

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/capbus/gocap/internal/util/backoff"
	"github.com/capbus/gocap/internal/util/notify"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/internal/broker"
)

// Receive opens a subscriber and delivers the source's topics. It returns
// transport.ErrUnavailable when a subscription fails or closes.
func (t *Transport) Receive(ctx context.Context, src transport.Source, deliver func(context.Context, []transport.Delivery)) error {
	if err := t.checkSource(src); err != nil {
		return err
	}
	err := t.receive(ctx, src, deliver)
	if ctx.Err() != nil {
		return nil
	}
	return err
}

func (t *Transport) checkSource(src transport.Source) error {
	fail := func(format string, args ...any) error {
		return fmt.Errorf("wmadapter: group %q: %w", src.Group, fmt.Errorf(format, args...))
	}
	switch {
	case t.closed.Load():
		return errClosed
	case src.Group == "":
		return errors.New("wmadapter: source without a group")
	case t.cfg.Subscriber == nil:
		return fail("Config.Subscriber is not set; it makes the subscriber of a group")
	case src.Window < 1:
		return fail("window is %d, at least 1 is needed", src.Window)
	case src.Retry != nil:
		return fail("broker retry is not supported; give the group an inbox")
	case src.Ordered:
		return fail("an ordered group is not supported")
	}
	for _, p := range src.Topics {
		if err := transport.CheckPattern(p); err != nil {
			return fail("%w", err)
		}
		if transport.IsPattern(p) && !t.cfg.Wildcards {
			return fail("topic %q has a wildcard, which not every Watermill subscriber supports; list the topics, or set Config.Wildcards if this one does", p)
		}
	}
	return nil
}

func (t *Transport) receive(ctx context.Context, src transport.Source, deliver func(context.Context, []transport.Delivery)) error {
	sub, err := t.subscriber(ctx, src.Group)
	if err != nil {
		return unavailable(fmt.Errorf("group %q: %w", src.Group, err))
	}
	// The subscriptions outlive ctx until the last acks are sent.
	life, end := context.WithCancel(context.WithoutCancel(ctx))
	rctx, lose := context.WithCancelCause(ctx)
	defer lose(nil)
	r := &receiver{
		t: t, topics: src.Topics, sub: sub, lose: lose,
		window: make(chan struct{}, src.Window), arrived: make(chan struct{}, 1), freed: make(chan struct{}, 1),
		ending: make(chan struct{}), over: make(chan struct{}), settled: make(chan struct{}, 1),
		held: map[string]*item{}, pendingAcks: map[string]struct{}{},
	}
	defer r.end(ctx, end)
	if err := r.subscribe(ctx, life, src); err != nil {
		return unavailable(fmt.Errorf("group %q: %w", src.Group, err))
	}
	if t.cfg.Check != nil && !t.cfg.NoQueue { // without a queue, resubscribing loses messages
		watching, stop := context.WithCancel(rctx)
		defer stop()
		r.pumps.Go(func() { r.watch(watching) })
	}
	r.loop(rctx, deliver)
	return unavailable(fmt.Errorf("group %q: %w", src.Group, context.Cause(rctx)))
}

// subscriber makes one, or closes it if it comes too late.
func (t *Transport) subscriber(ctx context.Context, group string) (message.Subscriber, error) {
	var sub message.Subscriber
	var taken atomic.Bool // by the caller that waits for it, or by the one that stops waiting
	err := t.call(ctx, t.cfg.SubscribeTimeout, "create subscriber", func() (err error) {
		made, err := t.cfg.Subscriber(group)
		if err != nil {
			return err
		}
		if made == nil {
			return errors.New("Config.Subscriber returned nil")
		}
		sub = made
		if taken.Swap(true) {
			return made.Close()
		}
		return nil
	})
	if err == nil {
		return sub, nil
	}
	if taken.Swap(true) { // it has come meanwhile
		err = errors.Join(err, t.call(ctx, t.cfg.CloseTimeout, "close subscriber", func() error { return sub.Close() }))
	}
	return nil, err
}

// receiver is one call of Receive.
type receiver struct {
	topics  []string // of the source
	t       *Transport
	sub     message.Subscriber
	lose    context.CancelCauseFunc
	window  chan struct{} // a token for each message that is not answered
	arrived chan struct{} // has a token when there is something in queued
	freed   chan struct{} // has a token when bytes may be below broker.WindowBytes
	ending  chan struct{} // closed when nothing more is taken
	over    chan struct{} // closed when the subscriptions have had their time to end
	settled chan struct{} // has a token when no ack is under way any more
	pumps   sync.WaitGroup
	active  atomic.Bool // a message has arrived since watch last checked

	mu          sync.Mutex
	queued      []*item
	held        map[string]*item    // not acked, by item.key
	pendingAcks map[string]struct{} // acked after the subscriber had reclaimed them
	bytes       int                 // of the bodies that are not acked
	acking      int                 // acks that the subscriber has not dealt with
	closed      bool
}

// subscribe makes all subscriptions before anything is delivered. Each may hold a
// message that cannot be delivered while the window is full, so there are no more of
// one topic than fit into it.
func (r *receiver) subscribe(ctx, life context.Context, src transport.Source) error {
	topics := slices.Compact(slices.Sorted(slices.Values(src.Topics)))
	type subscription struct {
		topic string
		in    <-chan *message.Message
	}
	var all []subscription
	for _, topic := range topics {
		for range min(r.t.cfg.Subscriptions, src.Window) {
			in := make(chan (<-chan *message.Message), 1)
			err := r.t.call(ctx, r.t.cfg.SubscribeTimeout, fmt.Sprintf("subscribe to %q", topic), func() error {
				c, err := r.sub.Subscribe(life, r.t.cfg.TopicName(topic))
				if c == nil && err == nil {
					err = errors.New("it returned no channel and no error")
				}
				in <- c
				return err
			})
			if err != nil {
				return err
			}
			all = append(all, subscription{topic, <-in})
		}
	}
	for _, s := range all {
		r.pumps.Go(func() { r.pump(s.topic, defaultTopic(s.topic, len(topics) == 1), s.in) }) //nolint:contextcheck // each message has its own
	}
	return nil
}

// pump takes messages off a subscription, as the window allows, until it ends.
// What comes while the receiver ends is left unanswered.
func (r *receiver) pump(subscribed, topic string, in <-chan *message.Message) {
	for {
		select {
		case wm, open := <-in:
			if !open {
				r.lose(fmt.Errorf("topic %q: %w", subscribed, errEnded))
				return
			}
			if phantom(wm) {
				if wm != nil {
					wm.Ack()
				}
				continue
			}
			r.admit(topic, wm)
		case <-r.over:
			return
		}
	}
}

func (r *receiver) admit(topic string, wm *message.Message) {
	r.active.Store(true)
	if r.returned(topic, wm) {
		return
	}
	select {
	case r.window <- struct{}{}:
	case <-r.ending:
		return
	}
	it := &item{r: r, topic: topic, bytes: len(wm.Payload)}
	for !r.reserve(it.bytes) {
		select {
		case <-r.freed:
		case <-r.ending:
			return
		}
	}
	r.mu.Lock()
	it.came(wm)
	r.held[it.key()] = it
	r.queued = append(r.queued, it)
	r.mu.Unlock()
	notify.Signal(r.arrived)
}

// reserve adds a body to the window, unless that is full in bytes.
func (r *receiver) reserve(bytes int) bool {
	r.mu.Lock()
	defer r.mu.Unlock()
	if r.bytes >= broker.WindowBytes {
		return false
	}
	r.bytes += bytes
	notify.Signal(r.freed) // another subscription may wait too
	return true
}

// checkInterval is how often an idle receiver checks the broker.
const checkInterval = 10 * time.Second

// watch ends an idle receiver whose broker is unusable. Most subscribers reconnect
// without reporting it, which looks the same as an empty queue.
func (r *receiver) watch(ctx context.Context) {
	for backoff.Sleep(ctx, checkInterval) {
		if r.active.Swap(false) || len(r.window) > 0 {
			continue
		}
		if err := r.t.Check(ctx); err != nil {
			r.lose(err)
		}
	}
}

func (r *receiver) loop(ctx context.Context, deliver func(context.Context, []transport.Delivery)) {
	for ctx.Err() == nil {
		select {
		case <-r.arrived:
			if batch := r.batch(); len(batch) > 0 {
				deliver(ctx, batch)
			}
		case <-ctx.Done():
		}
	}
}

// batch makes deliveries of what is queued.
func (r *receiver) batch() []transport.Delivery {
	r.mu.Lock()
	defer r.mu.Unlock()
	all := make([]transport.Delivery, len(r.queued))
	for i, it := range r.queued {
		all[i] = &delivery{it: it, msg: it.message()}
	}
	r.queued = nil
	return all
}

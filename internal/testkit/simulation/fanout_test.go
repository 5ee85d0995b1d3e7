package simulation

import (
	"context"
	"errors"
	"slices"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/subscribe"
)

const questionTopic, answerTopic, fanoutGroup = "question", "answer", "fanout"

// drawFanout adds requests that are also broadcast. A drawn instance waits for the reply to each.
func (sc *scenario) drawFanout(d dice) {
	sc.fanout = true
	for i := range 5 {
		at, instance := time.Duration(d.between(4000*i, 4000*i+3000))*time.Millisecond, d.between(0, sc.instances-1)
		sc.events = append(sc.events, event{at, "broadcast a request, and wait for its reply", func(ctx context.Context, w *world) { w.ask(ctx, instance) }})
	}
}

func (w *world) ask(ctx context.Context, instance int) {
	publisher, err := cap.New(cap.Options{Storage: w.store, Registry: &subscribe.Registry{}})
	w.expectNoError("create a publisher", err)
	id, asked := cap.NewID(), w.now()
	w.locked(func() { w.announced = append(w.announced, asked) })
	w.expectNoError("publish a request", publisher.Publish(ctx, cap.NoTx, questionTopic, asked, cap.WithID(id), cap.WithReplyTo(answerTopic)))
	for ; w.now()-asked < 2*stuckAfter; time.Sleep(time.Second) {
		var p *process
		w.locked(func() { p = w.current[instance] })
		got, err := cap.WaitReply[time.Duration](ctx, p.bus, answerTopic, id)
		if errors.Is(err, cap.ErrNoReply) || errors.Is(err, cap.ErrNotRunning) {
			continue
		}
		if err != nil || got != asked {
			w.violate(phantom, "the reply to the request of %v is %v: %v", asked, got, err)
		}
		return
	}
	w.violate(lostMessage, "instance %d has no reply to the request of %v", instance, asked)
}

func (p *process) fanoutSubscriptions() []subscribe.Subscription {
	group := subscribe.Group(fanoutGroup)
	return []subscribe.Subscription{
		subscribe.Reply(questionTopic, func(_ context.Context, asked time.Duration) (time.Duration, error) { return asked, nil }, group),
		subscribe.Replies(answerTopic, group),
		subscribe.To(questionTopic, func(_ context.Context, asked time.Duration) error {
			p.locked(func() { p.broadcasts = append(p.broadcasts, asked) })
			return nil
		}, group, subscribe.Broadcast(func(context.Context) { p.locked(func() { p.missedAt = p.now() }) })),
	}
}

// checkBroadcasts verifies that each running process has handled every broadcast since its start, or was
// told afterwards that it has missed some, which takes a fault.
func (w *world) checkBroadcasts() {
	if !w.fanout {
		return
	}
	time.Sleep(15 * time.Second) // A poll may still be waiting for its deadline.
	w.mu.Lock()
	defer w.mu.Unlock()
	for _, p := range w.current {
		for _, asked := range w.announced {
			excused := p.missedAt >= asked && len(w.disturbances) > 0
			if asked > p.startedAt && !excused && !slices.Contains(p.broadcasts, asked) {
				w.violate(lostMessage, "instance %d has missed the broadcast of %v", p.instance, asked)
			}
		}
	}
}

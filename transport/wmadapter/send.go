package wmadapter

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/capbus/gocap/transport"
)

// batch is what one call of Publish gets: messages of one topic, by their place in
// the Send.
type batch struct {
	topic  string
	places []int
}

// sending is one Send.
type sending struct {
	t    *Transport
	msgs []*transport.Message
	errs []error
	// successes is Transport.successes at the start. firstFailed is its value when
	// Publish first failed for a message, by position.
	successes   int64
	firstFailed []int64
}

// publishError is what a call of Publish returned, or how it panicked.
type publishError struct {
	err       error
	successes int64 // Transport.successes when the call began
}

func (e *publishError) Error() string { return "wmadapter: Publish: " + e.err.Error() }
func (e *publishError) Unwrap() error { return e.err }

// Send publishes messages in batches by topic and waits at most Config.SendTimeout. A
// batch that fails is split and published again, down to single messages, which can
// cause duplicates.
func (t *Transport) Send(ctx context.Context, msgs []*transport.Message) []error {
	s := &sending{t: t, msgs: msgs, errs: make([]error, len(msgs)), successes: t.successes.Load(), firstFailed: make([]int64, len(msgs))}
	if err := t.cannotSend(); err != nil {
		for i := range s.errs {
			s.errs[i] = err
		}
		return s.errs
	}
	wait, cancel := context.WithTimeoutCause(ctx, t.cfg.SendTimeout, errNotPublished)
	defer cancel()
	s.publishAll(wait, s.batches())
	s.publishAll(wait, s.secondTries())
	for i := range s.errs {
		s.errs[i] = s.outcome(ctx, i)
	}
	return s.errs
}

func (s *sending) publishAll(ctx context.Context, batches []batch) {
	var next atomic.Int64
	var workers sync.WaitGroup
	for range min(s.t.cfg.Publishers, len(batches)) {
		workers.Go(func() {
			for i := next.Add(1) - 1; i < int64(len(batches)); i = next.Add(1) - 1 {
				s.publish(ctx, batches[i])
			}
		})
	}
	workers.Wait()
}

func (t *Transport) cannotSend() error {
	switch {
	case t.closed.Load():
		return errClosed
	case t.cfg.Publisher == nil:
		return unavailable(errors.New("Config.Publisher is not set"))
	}
	return nil
}

// batches answers messages that cannot be sent, and puts the others together.
func (s *sending) batches() []batch {
	var all []batch
	open := make(map[string]int) // topic to its last batch
	for i, m := range s.msgs {
		if err := s.t.checkMessage(m); err != nil {
			s.errs[i] = refused(err)
			continue
		}
		n, there := open[m.Topic]
		if !there || len(all[n].places) == s.t.cfg.BatchSize {
			n = len(all)
			open[m.Topic] = n
			all = append(all, batch{topic: m.Topic})
		}
		all[n].places = append(all[n].places, i)
	}
	return all
}

func (t *Transport) checkMessage(m *transport.Message) error {
	if err := transport.CheckTopic(m.Topic); err != nil {
		return err
	}
	if limit := t.cfg.MaxTopic; limit > 0 && len(m.Topic) > limit {
		return fmt.Errorf("the topic has %d bytes; Config.MaxTopic allows %d", len(m.Topic), limit)
	}
	if limit := t.cfg.MaxMessage; limit > 0 && len(m.Body) > limit {
		return fmt.Errorf("the body has %d bytes; Config.MaxMessage allows %d", len(m.Body), limit)
	}
	return nil
}

// publish bisects a failed batch, because Publish does not say which message failed.
// Always sending singly would be many times slower with watermill-sql.
func (s *sending) publish(ctx context.Context, b batch) {
	err := s.publishOnce(ctx, b)
	for _, i := range b.places {
		if s.errs[i] == nil {
			s.firstFailed[i] = s.t.successes.Load()
		}
		s.errs[i] = err
	}
	var failed *publishError
	switch {
	case err == nil:
		s.t.successes.Add(1)
	case errors.As(err, &failed) && len(b.places) > 1:
		half := len(b.places) / 2
		s.publish(ctx, batch{b.topic, b.places[:half]})
		s.publish(ctx, batch{b.topic, b.places[half:]})
	}
}

// publishOnce calls Publish, unless the time is over, in a goroutine that keeps its
// place until it ends.
func (s *sending) publishOnce(ctx context.Context, b batch) error {
	if ctx.Err() != nil {
		return unavailable(fmt.Errorf("not published before the Send ended: %w", context.Cause(ctx)))
	}
	select {
	case s.t.slots <- struct{}{}:
	case <-ctx.Done():
		return unavailable(fmt.Errorf("not published, all %d calls of Publish are in progress: %w", s.t.cfg.Publishers, context.Cause(ctx)))
	}
	wms := make([]*message.Message, len(b.places))
	for k, i := range b.places {
		wms[k] = outgoing(s.msgs[i])
		// Values for tracers; no end that could come in the middle.
		wms[k].SetContext(context.WithoutCancel(ctx))
	}
	done, successes := make(chan error, 1), s.t.successes.Load()
	go guarded(func() error { return s.t.cfg.Publisher.Publish(s.t.cfg.TopicName(b.topic), wms...) }, func(err error) {
		<-s.t.slots
		done <- err
	})
	select {
	case err := <-done:
		if err != nil {
			return &publishError{err, successes}
		}
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

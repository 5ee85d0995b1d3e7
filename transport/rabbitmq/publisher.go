package rabbitmq

import (
	"context"
	"errors"
	"slices"
	"sync"

	amqp091 "github.com/rabbitmq/amqp091-go"
)

// publisher sends over a pool of channels on one connection.
type publisher struct {
	cfg  Config
	link *link
	free chan struct{} // one token per channel

	mu       sync.Mutex
	idle     []*confirmChannel
	declared map[string]*conn // exchanges, and on which connection
	closed   bool
	closing  sync.WaitGroup // channels being closed; added under mu
}

func newPublisher(cfg Config, l *link) *publisher {
	return &publisher{cfg: cfg, link: l, free: make(chan struct{}, max(1, cfg.Channels)), declared: map[string]*conn{}}
}

// send gives each pending message an outcome. If the broker closes the channel, the
// unconfirmed messages are bisected to find the one at fault.
func (p *publisher) send(ctx context.Context, all []*outgoing, declare exchanges) {
	var windows [][]*outgoing
	for left := open(all); len(left) > 0; {
		n := min(len(left), p.cfg.Window)
		windows = append(windows, left[:n])
		left = left[n:]
	}
	for len(windows) > 0 {
		w := open(windows[0])
		windows = windows[1:]
		if len(w) == 0 {
			continue
		}
		cause := p.sendWindow(ctx, w, declare)
		left := open(w)
		switch {
		case len(left) == 0:
		case len(w) > 1:
			half := (len(left) + 1) / 2
			windows = slices.Insert(windows, 0, left[:half], left[half:])
		case cause.Code == amqp091.NotFound && !w[0].missing:
			w[0].missing = true // declared again by the next window
			windows = append(windows, w)
		case cause.Code == amqp091.AccessRefused:
			failRoute(all, w[0], closedFor(cause))
		default:
			w[0].answer(closedFor(cause))
		}
	}
}

// failRoute fails every open message with the exchange and routing key of the given
// one. Trying each of them would cost a channel per message.
func failRoute(all []*outgoing, like *outgoing, err error) {
	for _, o := range all {
		if !o.done && o.exchange == like.exchange && o.key == like.key {
			o.answer(err)
		}
	}
}

// open are the messages without an answer, made ready to be sent.
func open(all []*outgoing) []*outgoing {
	left := make([]*outgoing, 0, len(all))
	for _, o := range all {
		if !o.done {
			o.confirm = nil
			left = append(left, o)
		}
	}
	return left
}

// sendWindow leaves messages open only for the cause that it returns.
func (p *publisher) sendWindow(ctx context.Context, w []*outgoing, declare exchanges) *amqp091.Error {
	l, err := p.acquire(ctx)
	if err == nil {
		defer func() { p.release(ctx, l) }()
		err = p.declare(ctx, l.conn, w, declare)
	}
	if err != nil {
		for _, o := range w {
			o.answer(unavailable(err))
		}
		return nil
	}
	if w = open(w); len(w) == 0 {
		return nil
	}
	cause := l.run(ctx, w, p.cfg.ConfirmTimeout)
	if cause != nil && cause.Code == amqp091.NotFound {
		p.forget(w)
	}
	return cause
}

// acquire waits for a channel on an open, unblocked connection.
func (p *publisher) acquire(ctx context.Context) (*confirmChannel, error) {
	select {
	case p.free <- struct{}{}:
	case <-ctx.Done():
		return nil, context.Cause(ctx)
	}
	l, err := p.confirmChannel(ctx)
	if err != nil {
		<-p.free
	}
	return l, err
}

func (p *publisher) confirmChannel(ctx context.Context) (*confirmChannel, error) {
	c, err := p.link.get(ctx)
	if err != nil {
		return nil, err
	}
	if err := c.blockedErr(); err != nil {
		return nil, err
	}
	for {
		p.mu.Lock()
		var l *confirmChannel
		if n := len(p.idle); n > 0 {
			l = p.idle[n-1]
			p.idle = p.idle[:n-1]
		}
		p.mu.Unlock()
		switch {
		case l == nil:
			return openConfirmChannel(ctx, c, p.cfg.Window)
		case l.conn == c && !l.ch.IsClosed():
			return l, nil
		}
	}
}

// release reuses a healthy channel and closes any other in the background.
func (p *publisher) release(ctx context.Context, l *confirmChannel) {
	p.mu.Lock()
	switch {
	case l.ch.IsClosed() || p.closed:
	case l.broken:
		p.closing.Go(func() { l.close(context.WithoutCancel(ctx)) })
	default:
		p.idle = append(p.idle, l)
	}
	p.mu.Unlock()
	<-p.free
}

// exchanges declares one on a channel of its own.
type exchanges func(ctx context.Context, c *conn, name string) error

// declare makes the exchanges of a window, once a connection.
func (p *publisher) declare(ctx context.Context, c *conn, w []*outgoing, declare exchanges) error {
	last := ""
	for _, o := range w {
		if o.done || o.exchange == last {
			continue
		}
		last = o.exchange
		p.mu.Lock()
		known := p.declared[o.exchange] == c
		p.mu.Unlock()
		if known {
			continue
		}
		if err := declare(ctx, c, o.exchange); errors.Is(err, errRouteExchange) {
			for _, same := range w { // topics on other exchanges go on
				if same.exchange == o.exchange {
					same.answer(notDeclared(err))
				}
			}
			continue
		} else if err != nil {
			return err
		}
		p.mu.Lock()
		if len(p.declared) > maxDeclared {
			clear(p.declared)
		}
		p.declared[o.exchange] = c
		p.mu.Unlock()
	}
	return nil
}

// maxDeclared bounds the memory where each topic has an exchange.
const maxDeclared = 10_000

// forget has the exchanges of a window declared again.
func (p *publisher) forget(w []*outgoing) {
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, o := range w {
		delete(p.declared, o.exchange)
	}
}

// check finds out whether a Send would get through.
func (p *publisher) check(ctx context.Context, f func(c *conn) error) error {
	c, err := p.link.get(ctx)
	if err != nil {
		return err
	}
	if err := c.blockedErr(); err != nil {
		return err
	}
	if err := f(c); err != nil {
		return err
	}
	return c.blockedErr()
}

// close waits for what is on its way out. The link is closed before.
func (p *publisher) close() {
	p.mu.Lock()
	p.closed = true
	p.idle = nil
	p.mu.Unlock()
	p.closing.Wait()
}

package torture

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/subscribe"
)

// The topics, and what is to come of a message of each.
const (
	plain    = "t.plain"    // an effect, and a handler that succeeds
	late     = "t.late"     // an effect, not before it is due
	taken    = "t.taken"    // the same, unless it is cancelled before
	failing  = "t.fails"    // a handler that fails as often as it is told
	turn     = "t.turn"     // an effect, in the order of its key
	inLine   = "t.line"     // the same, by a subscription without an order option
	batched  = "t.batched"  // the same, by a batch handler
	chain    = "t.chain"    // an effect, and a message done in the same transaction
	done     = "t.done"     // an effect
	refused  = "t.refused"  // a handler that rejects it, and a failure callback
	partner  = "t.partner"  // an effect, behind a circuit breaker whose partner has outages
	repaired = "t.repaired" // an effect, after a rejection and a bulk retry
)

// message is the body of all of them.
type message struct {
	ID      string
	Key     string
	N       int
	Fails   int
	FixedAt time.Time `json:",omitzero"` // a repaired message is rejected until then
}

// keys are shared by all publishers.
func keys() (list []string) {
	for i := range 12 {
		list = append(list, fmt.Sprint("key-", i))
	}
	return list
}

var errChanged = errors.New("changed my mind")

// load places orders until ctx ends; one of seven is not to be.
func (c *child) load(ctx context.Context) {
	rng := rand.New(rand.NewPCG(rand.Uint64(), rand.Uint64())) //nolint:gosec // the moments differ anyway
	for ctx.Err() == nil {
		if err := c.place(ctx, rng); err != nil && !errors.Is(err, errChanged) && ctx.Err() == nil {
			c.notes.add("place", err.Error())
		}
		select {
		case <-ctx.Done():
		case <-time.After(c.Pause/2 + time.Duration(rng.Int64N(int64(c.Pause)))):
		}
	}
}

func (c *child) place(ctx context.Context, rng *rand.Rand) error {
	ctx, cancel := context.WithTimeout(ctx, 5*time.Second)
	defer cancel()
	m := message{ID: cap.NewID()}
	topic := plain
	var o order
	var takeAt time.Time
	var opts []cap.PublishOption
	if rng.IntN(2) == 0 {
		opts = append(opts, cap.WithID(m.ID))
	}
	switch lot := rng.IntN(10); {
	case c.Broken == "" && rng.IntN(6) == 0:
		if topic = partner; lot < 4 {
			topic, m.FixedAt = repaired, time.Now().Add(time.Second)
		}
	case lot < 1:
		topic = refused
	case lot < 2 && c.Broken == "":
		topic, m.Key = batched, keys()[0]
		opts = append(opts, cap.WithKey(m.Key))
	case lot < 3:
	case lot < 5 || c.Broken == noKeys:
		topic, m.Key = turn, keys()[rng.IntN(len(keys()))]
		if c.Broken == noKeys {
			m.Key = keys()[0]
		}
		if c.Broken == "" && rng.IntN(2) == 0 {
			topic = inLine
		}
		opts = append(opts, cap.WithKey(m.Key))
	case lot < 7:
		topic, m.Fails = failing, 1+rng.IntN(3)
	case lot < 8:
		topic = chain
	case lot < 9:
		topic = late
		wait := time.Duration(200+rng.IntN(2500)) * time.Millisecond
		if rng.IntN(2) == 0 {
			topic, opts = taken, append(opts, cap.WithID(m.ID))
		}
		o.delay = wait
		takeAt = time.Now().Add(wait + time.Duration(rng.IntN(150)-100)*time.Millisecond)
		opts = append(opts, cap.WithDelay(wait))
	default: // an instant, by a clock that is wrong
		topic = late
		at := time.Now().Add(c.ClockOffset + time.Second).Truncate(time.Millisecond)
		o.dueAt = at
		opts = append(opts, cap.WithDueAt(at))
	}
	end := rng.IntN(21)
	if end == 2 { // at any moment
		stop := time.AfterFunc(time.Duration(rng.IntN(8000))*time.Microsecond, cancel)
		defer stop.Stop()
	}
	o.message, o.topic, o.cut = m, topic, end == 1
	err := c.shop.place(ctx, o, func(ctx context.Context, tx any, m message) error {
		err := c.bus.Publish(cap.ContextWithTenant(ctx, c.tenantOf(m)), tx, topic, m, opts...)
		if err == nil && end == 0 {
			return errChanged
		}
		return err
	})
	if topic == taken && err == nil {
		c.work.Go(func() { c.cancel(m.ID, takeAt) }) //nolint:contextcheck // it outlives the order
	}
	if topic == batched && err == nil && rng.IntN(3) == 0 {
		return c.placeBurst(ctx, m.Key)
	}
	return err
}

// placeBurst publishes on one key faster than single messages are sent, so that key runs form.
func (c *child) placeBurst(ctx context.Context, key string) (err error) {
	for i := 0; i < 8 && err == nil; i++ {
		err = c.shop.place(ctx, order{ID: cap.NewID(), Key: key, topic: batched}, func(ctx context.Context, tx any, m message) error {
			return c.bus.Publish(cap.ContextWithTenant(ctx, c.tenantOf(m)), tx, batched, m, cap.WithKey(key))
		})
	}
	return err
}

// cancel takes a message back, at about the moment when it is due.
func (c *child) cancel(id string, at time.Time) {
	time.Sleep(time.Until(at))
	ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
	defer cancel()
	c.notes.add("cancel", id)
	switch err := c.bus.Cancel(ctx, id); {
	case err == nil:
		c.notes.add("cancelled", id)
	case errors.Is(err, operator.ErrInWork), errors.Is(err, operator.ErrNotDelayed):
		c.notes.add("kept", id)
	default:
		c.notes.add("error", err.Error())
	}
}

func (c *child) subscriptions() []subscribe.Subscription {
	books, turns, told := subscribe.Group("books"), subscribe.Group("turns"), subscribe.Group("told")
	return []subscribe.Subscription{
		subscribe.To(plain, c.noted(inTx(c.shop, c.effect)), books),
		subscribe.To(late, c.noted(inTx(c.shop, c.effect)), books),
		subscribe.To(taken, c.noted(inTx(c.shop, c.effect)), books),
		subscribe.To(chain, c.noted(inTx(c.shop, c.link)), books),
		subscribe.To(done, c.noted(inTx(c.shop, c.effect)), books),
		subscribe.To(turn, c.noted(inTx(c.shop, c.moody)), turns, subscribe.Ordered(), subscribe.Concurrency(2)),
		subscribe.ToBatch(batched, inTx(c.shop, c.batch), turns, subscribe.Ordered(), subscribe.Batch(8, 200*time.Millisecond)),
		subscribe.To(inLine, c.noted(inTx(c.shop, c.moody)), subscribe.Group("lines")),
		subscribe.To(plain, c.noted(c.try), told),
		subscribe.To(failing, c.noted(c.try), told, subscribe.Concurrency(1)),
		subscribe.To(refused, c.noted(c.refuse), told),
	}
}

// inTx runs a handler in the inbox transaction.
func inTx[T any](s shop, fn func(context.Context, effectWriter, T) error) func(context.Context, T) error {
	return func(ctx context.Context, m T) error {
		return s.handle(ctx, func(ctx context.Context, add effectWriter) error { return fn(ctx, add, m) })
	}
}

// noted writes down the beginning of each run, and its failure, before anybody
// else hears of it.
func (c *child) noted(fn func(context.Context, message) error) func(context.Context, message) error {
	return func(ctx context.Context, m message) error {
		about := c.about(ctx, m)
		c.notes.add("run", about)
		c.checkTenant(ctx, m)
		if c.Slow > 0 {
			time.Sleep(c.Slow) // whatever its context says
		}
		if c.Broken == settleAnyhow {
			ctx = context.WithoutCancel(ctx)
		}
		err := fn(ctx, m)
		switch {
		case errors.Is(err, errNoTx):
			c.notes.add("void", about)
		case err != nil:
			c.notes.add("fail", about)
		default:
			c.notes.add("end", about)
		}
		return err
	}
}

func (c *child) about(ctx context.Context, m message) string {
	info, _ := cap.InfoFromContext(ctx)
	group, _, _ := strings.Cut(info.Group, ".")
	return fmt.Sprint(group, " ", info.Message.Topic, " ", m.ID, " ", info.Attempt)
}

// effect is there twice if it is made twice: the table has no key.
func (c *child) effect(ctx context.Context, add effectWriter, m message) error {
	info, _ := cap.InfoFromContext(ctx)
	err := add(info.Message.Topic, m) // on ContextDB, this begins the transaction
	if errors.Is(err, errNoTx) {
		return err
	}
	if t, err := storage.TxFromContext(ctx); err == nil {
		txValues(t).Store(attemptKey{}, c.about(ctx, m))
	}
	if c.Database != "sqlite" { // where everybody would wait
		dawdle(ctx)
	}
	return err
}

// dawdle takes its time now and then, so that something comes in between.
func dawdle(ctx context.Context) {
	if rand.IntN(10) > 0 { //nolint:gosec // a lot
		return
	}
	select {
	case <-time.After(time.Duration(rand.IntN(300)) * time.Millisecond): //nolint:gosec // a lot
	case <-ctx.Done():
	}
}

func (c *child) link(ctx context.Context, add effectWriter, m message) error {
	if err := c.effect(ctx, add, m); err != nil {
		return err
	}
	if err := cap.Publish(ctx, nil, done, m); err != nil {
		return err
	}
	return mood()
}

// mood fails now and then.
func mood() error {
	if rand.IntN(15) == 0 { //nolint:gosec // a lot
		return errors.New("not now")
	}
	return nil
}

// moody fails now and then, after its effect: the order must stay.
func (c *child) moody(ctx context.Context, add effectWriter, m message) error {
	if err := c.effect(ctx, add, m); err != nil {
		return err
	}
	err := mood()
	if err != nil && rand.IntN(2) == 0 { //nolint:gosec // a lot
		// Those behind it wait, too.
		err = subscribe.RetryAfter(time.Duration(rand.IntN(300))*time.Millisecond, err) //nolint:gosec // a lot
	}
	return err
}

// refuse is never done with a message.
func (c *child) refuse(context.Context, message) error {
	return subscribe.Reject(errors.New("as told"))
}

// callback is told of what has failed for good.
func (c *child) callback(ctx context.Context, info cap.FailedInfo) {
	var m message
	if err := json.Unmarshal(info.Message.Body, &m); err != nil {
		m.ID = string(info.Message.Body)
	}
	if c.checkTenant(ctx, m); info.Message.Topic == repaired { // it can fail again after each retry
		return
	}
	group, _, _ := strings.Cut(info.Group, ".")
	c.notes.add("callback", group, info.Message.Topic, m.ID)
	if c.Slow > 0 {
		time.Sleep(c.Slow) // a kill comes in between, and others are to come
	}
}

// try notes itself outside of any transaction.
func (c *child) try(ctx context.Context, m message) error {
	dawdle(ctx)
	info, _ := cap.InfoFromContext(ctx)
	err := c.shop.addTry(ctx, info.Message.Topic, m.ID, info.Attempt)
	if err == nil && info.Attempt <= m.Fails {
		err = errors.New("as told")
	}
	return err
}

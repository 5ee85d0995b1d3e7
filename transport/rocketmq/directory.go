package rocketmq

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/capbus/gocap/internal/remoting"
	"github.com/capbus/gocap/transport/internal/broker"
)

// patience is how long one of several servers may delay the use of the others.
const patience = 3 * time.Second

// placement says where a topic is.
type placement struct {
	brokers    []remoting.Broker // those with a master
	keys       keyQueues
	keysErr    error // the stored list is invalid
	keysShared bool  // other processes have the same list
}

// broker returns the zero value for a broker that is not available.
func (p placement) broker(name string) remoting.Broker {
	for _, b := range p.brokers {
		if b.Name == name {
			return b
		}
	}
	return remoting.Broker{}
}

// directory asks the name servers where topics are. While they are down, it keeps their last answers.
type directory struct {
	cfg       Config
	addrs     []string
	pool      remoting.Pool
	preferred atomic.Int64 // index in addrs

	mu     sync.Mutex
	topics map[string]cachedPlacement
}

type cachedPlacement struct {
	placement

	asked time.Time
}

func newDirectory(cfg Config, addrs []string, dialer remoting.Dialer) *directory {
	greet := func(c *remoting.Conn, ctx context.Context) error {
		_, err := c.Route(ctx, cfg.Topic)
		return err
	}
	return &directory{cfg: cfg, addrs: addrs, pool: remoting.Pool{Dialer: dialer, Greet: greet}, topics: map[string]cachedPlacement{}}
}

// find returns a placement without brokers if no name server knows the topic.
func (d *directory) find(ctx context.Context, topic string) (placement, error) {
	d.mu.Lock()
	last := d.topics[topic]
	usable := len(last.brokers) > 0
	if usable && time.Since(last.asked) < d.cfg.RefreshInterval {
		d.mu.Unlock()
		return last.placement, nil
	}
	d.topics[topic] = cachedPlacement{last.placement, time.Now()} // other callers need not wait
	d.mu.Unlock()
	if usable {
		var cancel context.CancelFunc
		ctx, cancel = context.WithTimeout(ctx, patience)
		defer cancel()
	}
	found, err := d.fetch(ctx, topic, last.keys)
	if usable && (err != nil || len(found.brokers) == 0 && d.knowsNoBroker(ctx)) {
		return last.placement, nil
	} else if err != nil {
		return placement{}, fmt.Errorf("find topic %s: %w", topic, err)
	}
	d.mu.Lock()
	defer d.mu.Unlock()
	d.topics[topic] = cachedPlacement{found, time.Now()}
	return found, nil
}

// knowsNoBroker distinguishes restarted name servers from a deleted topic.
func (d *directory) knowsNoBroker(ctx context.Context) bool {
	masters, err := d.masters(ctx)
	return err == nil && len(masters) == 0
}

// expire makes the next find ask the name servers.
func (d *directory) expire(topic string) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.topics[topic] = cachedPlacement{placement: d.topics[topic].placement}
}

// errAskNext is the result of a name server that knows too little, as after its restart.
var errAskNext = errors.New("ask the next name server")

// ask calls f for one name server after another, until it succeeds. If none does, errAskNext counts as a success.
func (d *directory) ask(ctx context.Context, f func(context.Context, *remoting.Conn) error) error {
	var errs []error
	count := int64(len(d.addrs))
	first := d.preferred.Load()
	for i := range count {
		limit := patience
		if i == count-1 && !slices.Contains(errs, nil) {
			limit = broker.Timeout
		}
		limited, cancel := context.WithTimeout(ctx, limit)
		conn, err := d.pool.Get(limited, d.addrs[(first+i)%count])
		if err == nil {
			err = f(limited, conn)
		}
		cancel()
		switch {
		case err == nil:
			return nil
		case errors.Is(err, errAskNext):
			err = nil
		default:
			d.preferred.CompareAndSwap((first+i)%count, (first+i+1)%count)
		}
		errs = append(errs, err)
		if ctx.Err() != nil {
			break
		}
	}
	return anySucceeded(errs)
}

// fetch combines the answers of name servers until none of the topic's brokers is missing. A restarted
// one learns of them one by one, and may have lost the stored list.
func (d *directory) fetch(ctx context.Context, topic string, known keyQueues) (found placement, _ error) {
	fixed, isFixed := d.cfg.KeyQueues[topic]
	found.keys, found.keysErr = parseKeyQueues(fixed)
	found.keysShared = true
	var listed []remoting.Broker
	var stored []string
	err := d.ask(ctx, func(ctx context.Context, conn *remoting.Conn) error {
		brokers, err := conn.Route(ctx, topic)
		if err != nil {
			return err
		}
		if !isFixed && !isRetryTopic(topic) {
			text, err := conn.Value(ctx, keyNamespace, topic)
			if err == nil {
				stored = append(stored, text)
			} else if !remoting.Is(err, remoting.NotSupported, remoting.NoPermission) {
				return err
			}
			listed = append(listed, brokers...)
			found.keysShared = len(stored) > 0
			// The stored list replaces the known one, so that an operator can remove a broker.
			found.keys, found.keysErr = parseKeyQueues(cmp.Or(cmp.Or(stored...), known.String()))
			found.keys = found.keys.with(listed)
		}
		for _, b := range brokers {
			if b.Addr != "" && found.broker(b.Name).Addr == "" {
				found.brokers = append(found.brokers, b)
			}
		}
		missing := func(k brokerQueues) bool { return found.broker(k.broker).Addr == "" }
		if len(found.brokers) == 0 || slices.ContainsFunc(found.keys, missing) || slices.Contains(stored, "") {
			return errAskNext
		}
		return nil
	})
	isNew := len(stored) > 0 && cmp.Or(stored...) == "" && len(known) == 0 && len(found.keys) > 0
	if isNew && strings.HasPrefix(topic, d.cfg.Topic) { // another instance may be creating it on further brokers
		if err := broker.Sleep(ctx, time.Second); err != nil {
			return placement{}, err
		}
		return d.fetch(ctx, topic, found.keys)
	}
	if len(stored) > 0 && found.keysErr == nil && found.keys.String() != stored[0] {
		// A frozen name server may have used up the time.
		found.keysShared = d.store(context.WithoutCancel(ctx), topic, found.keys) == nil
	}
	return found, err
}

// store writes to all name servers, because they do not replicate.
func (d *directory) store(ctx context.Context, topic string, keys keyQueues) error {
	ctx, cancel := context.WithTimeout(ctx, patience)
	defer cancel()
	errs := make([]error, len(d.addrs))
	var writes sync.WaitGroup
	for i, addr := range d.addrs {
		writes.Go(func() {
			conn, err := d.pool.Get(ctx, addr)
			if err == nil {
				err = conn.SetValue(ctx, keyNamespace, topic, keys.String())
			}
			errs[i] = err
		})
	}
	writes.Wait()
	return anySucceeded(errs)
}

// masters returns all brokers that have a master.
func (d *directory) masters(ctx context.Context) (masters []remoting.Broker, _ error) {
	err := d.ask(ctx, func(ctx context.Context, conn *remoting.Conn) error {
		brokers, err := conn.Brokers(ctx)
		masters = slices.DeleteFunc(brokers, func(b remoting.Broker) bool { return b.Addr == "" })
		if err == nil && len(masters) == 0 {
			return errAskNext
		}
		return err
	})
	return masters, err
}

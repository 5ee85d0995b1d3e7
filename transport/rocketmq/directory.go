package rocketmq

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"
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
	created    bool  // by the call that has returned it
	// disputed has the stored list of each name server, if they differ.
	disputed map[string]storedList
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
	cfg   Config
	addrs []string
	pool  remoting.Pool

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
	found, err := d.fetch(ctx, topic, last.placement)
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

// askAll calls f for all name servers at once, and returns the answers by address, or an error if there is none.
// After an answer the others have a limited time, which is shorter if f reports that answer as complete.
func askAll[T any](ctx context.Context, d *directory, f func(context.Context, *remoting.Conn) (answer T, complete bool, _ error)) (map[string]T, error) {
	ctx, cancel := context.WithTimeout(ctx, broker.Timeout)
	defer cancel()
	answers := map[string]T{}
	errs := make([]error, len(d.addrs))
	var timers []*time.Timer
	var mu sync.Mutex
	var calls sync.WaitGroup
	for i, addr := range d.addrs {
		calls.Go(func() {
			conn, err := d.pool.Get(ctx, addr)
			if err != nil {
				errs[i] = err
				return
			}
			answer, complete, err := f(ctx, conn)
			if err != nil {
				errs[i] = err
				return
			}
			wait := patience
			if complete {
				wait = time.Second
			}
			mu.Lock()
			defer mu.Unlock()
			answers[addr] = answer
			timers = append(timers, time.AfterFunc(wait, cancel))
		})
	}
	calls.Wait()
	for _, timer := range timers {
		timer.Stop()
	}
	return answers, anySucceeded(errs)
}

// topicAnswer is what one name server knows about a topic.
type topicAnswer struct {
	brokers []remoting.Broker
	list    *storedList // nil if it was not read, as through a proxy
}

// fetch combines the answers of all name servers. A restarted one learns of the brokers one by one,
// and may have lost the stored list.
func (d *directory) fetch(ctx context.Context, topic string, last placement) (found placement, _ error) {
	fixed, isFixed := d.cfg.KeyQueues[topic]
	usesList := !isFixed && !isRetryTopic(topic)
	answers, err := askAll(ctx, d, func(ctx context.Context, conn *remoting.Conn) (topicAnswer, bool, error) {
		return askAbout(ctx, conn, topic, usesList)
	})
	if err != nil {
		return found, err
	}
	var listed []remoting.Broker
	lists := map[string]storedList{}
	for _, addr := range d.addrs {
		listed = append(listed, answers[addr].brokers...)
		if list := answers[addr].list; list != nil {
			lists[addr] = *list
		}
	}
	for _, b := range listed {
		if b.Addr != "" && found.broker(b.Name).Addr == "" {
			found.brokers = append(found.brokers, b)
		}
	}
	if !usesList {
		found.keys, found.keysErr = parseKeyQueues(fixed)
		found.keysShared = true
		return found, nil
	}
	stored := mergeLists(lists, last.disputed)
	found.keys = stored.queues.with(listed)
	found.keysErr = stored.err
	if !stored.byOperator {
		found.keys = found.keys.union(last.keys)
	}
	isNew := len(lists) > 0 && len(stored.queues) == 0 && len(last.keys) == 0 && len(found.keys) > 0
	if isNew && strings.HasPrefix(topic, d.cfg.Topic) { // another instance may be creating it on further brokers
		if err := broker.Sleep(ctx, time.Second); err != nil {
			return placement{}, err
		}
		return d.fetch(ctx, topic, found)
	}
	found.keysShared = len(lists) > 0
	if len(lists) > 0 && found.keysErr == nil {
		// A frozen name server may have used up the time.
		d.repair(context.WithoutCancel(ctx), topic, lists, storedList{queues: found.keys, byOperator: stored.byOperator}, listed)
		found.keysShared = slices.ContainsFunc(d.addrs, func(addr string) bool { return len(lists[addr].queues) > 0 })
		found.disputed = disputed(lists, last.disputed)
	}
	return found, nil
}

// askAbout also reports whether the name server knows all brokers of its list.
func askAbout(ctx context.Context, conn *remoting.Conn, topic string, usesList bool) (answer topicAnswer, complete bool, err error) {
	answer.brokers, err = conn.Route(ctx, topic)
	if err != nil || !usesList {
		return answer, len(answer.brokers) > 0, err
	}
	text, err := conn.Value(ctx, keyNamespace, topic)
	if remoting.Is(err, remoting.NotSupported, remoting.NoPermission) {
		return answer, len(answer.brokers) > 0, nil
	}
	answer.list = new(parseStoredList(text))
	missing := func(k brokerQueues) bool { return placement{brokers: answer.brokers}.broker(k.broker).Addr == "" }
	return answer, text != "" && !slices.ContainsFunc(answer.list.queues, missing), err
}

// masters returns all brokers that have a master.
func (d *directory) masters(ctx context.Context) ([]remoting.Broker, error) {
	answers, err := askAll(ctx, d, func(ctx context.Context, conn *remoting.Conn) ([]remoting.Broker, bool, error) {
		brokers, err := conn.Brokers(ctx)
		return brokers, len(brokers) > 0, err
	})
	var all placement
	for _, addr := range d.addrs {
		for _, b := range answers[addr] {
			if b.Addr != "" && all.broker(b.Name).Addr == "" {
				all.brokers = append(all.brokers, b)
			}
		}
	}
	return all.brokers, err
}

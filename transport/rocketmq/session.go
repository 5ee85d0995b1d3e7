package rocketmq

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"github.com/capbus/gocap/internal/remoting"
	"github.com/capbus/gocap/internal/util/await"
	"github.com/capbus/gocap/transport/internal/broker"
)

var errOtherClient = errors.New("another client has joined the consumer group")

// session is a member's work on one broker. It has its own connection, with which the membership ends.
type session struct {
	*member

	broker string
	stop   context.CancelFunc

	failed   atomic.Pointer[error] // set from the second failure in a row
	failures int
	wait     broker.Wait
}

// run reconnects until ctx ends.
func (s *session) run(ctx context.Context) {
	defer s.wait.End()
	for {
		err := s.serve(ctx)
		if ctx.Err() != nil {
			return
		}
		if errors.Is(err, errNewInterest) {
			continue
		}
		s.failures++
		if s.failures > 1 {
			err = fmt.Errorf("broker %s: %w", s.broker, err)
			if s.failed.Swap(&err) == nil {
				s.cfg.Logger.WarnContext(ctx, "a RocketMQ broker cannot be read; trying again", slog.String("group", s.src.Group), slog.Any("err", err))
			}
			s.wait.Begin(s.src, classify(err).Error())
		}
		_ = broker.Sleep(ctx, time.Duration(min(s.failures, 10))*100*time.Millisecond) // serve notices the end
	}
}

func (s *session) failure() error {
	if err := s.failed.Load(); err != nil {
		return *err
	}
	return nil
}

func (s *session) recovered() {
	s.failures = 0
	s.failed.Store(nil)
	s.wait.End()
	s.wait = broker.Wait{}
}

// locate returns the broker's current address, and its queues of the member's topics.
func (s *session) locate(ctx context.Context) (addr string, queues []remoting.Queue, _ error) {
	failure := errors.New("it is not registered at the name servers")
	for _, topic := range s.topics {
		found, err := s.directory.find(ctx, topic)
		if err != nil {
			failure = err
		}
		b := found.broker(s.broker)
		for id := range b.ReadQueues {
			queues = append(queues, remoting.Queue{Topic: topic, Broker: b.Name, ID: id})
		}
		if addr == "" {
			addr = b.Addr
		}
	}
	if addr == "" {
		return "", nil, failure
	}
	return addr, queues, nil
}

// serve reads the member's share of the queues, until the connection or a reader fails.
func (s *session) serve(ctx context.Context) error {
	addr, _, err := s.locate(ctx)
	if err != nil {
		return err
	}
	conn, err := s.dialer.Connect(ctx, addr)
	if err != nil {
		return err
	}
	defer conn.Close()
	if err := s.awaitOthers(ctx, conn); err != nil {
		return err
	}
	ctx, fail := context.WithCancelCause(ctx)
	var readers sync.WaitGroup
	defer func() {
		last, cancel := context.WithTimeout(context.WithoutCancel(ctx), broker.StopTimeout)
		defer cancel()
		fail(nil)
		readers.Wait()
		_ = conn.Leave(last, s.group.name, s.id) // closing also leaves, but a moment later
	}()
	stops := map[remoting.Queue]context.CancelFunc{}
	tick := time.NewTicker(s.cfg.RefreshInterval)
	defer tick.Stop()
	for heartbeat := true; ctx.Err() == nil; {
		share, err := s.share(ctx, conn, addr, heartbeat)
		if err != nil {
			fail(err)
			break
		}
		for q, stop := range stops {
			if !slices.Contains(share, q) {
				stop()
				delete(stops, q)
			}
		}
		for _, q := range share {
			if stops[q] == nil {
				reading, stop := context.WithCancel(ctx)
				stops[q] = stop
				readers.Go(func() {
					err := s.readQueue(reading, conn, q)
					if reading.Err() == nil {
						fail(fmt.Errorf("queue %s: %w", q, err))
					}
				})
			}
		}
		select {
		case <-tick.C:
			heartbeat = true
			s.recovered()
		case <-conn.MembersChanged():
			heartbeat = false // members with different topics would notify each other endlessly
		case <-conn.Done():
			fail(conn.Err())
		case <-ctx.Done():
		}
	}
	return context.Cause(ctx)
}

// share returns the queues that the member is to read.
func (s *session) share(ctx context.Context, conn *remoting.Conn, addr string, heartbeat bool) ([]remoting.Queue, error) {
	if heartbeat {
		if err := s.join(ctx, conn); err != nil {
			return nil, err
		}
	}
	current, queues, err := s.locate(ctx)
	if err != nil {
		return nil, err
	}
	if current != addr {
		return nil, fmt.Errorf("its master has changed to %s", current)
	}
	members, err := conn.Members(ctx, s.group.name)
	if err != nil {
		return nil, err
	}
	if slices.ContainsFunc(members, isOtherClient) {
		return nil, errOtherClient
	}
	members = broker.Union(members, []string{s.id}) // a broker ignores the members of a missing group; a pull reports it
	return slices.DeleteFunc(queues, func(q remoting.Queue) bool { return owner(q, members) != s.id }), nil
}

// join waits for the broker's reply even after ctx has ended. The broker could otherwise process the heartbeat
// after the member has left, and nobody would read that member's queues for two minutes.
func (s *session) join(ctx context.Context, conn *remoting.Conn) error {
	return await.Error(ctx, broker.StopTimeout, func() error {
		return conn.Join(context.WithoutCancel(ctx), s.group.name, s.id, s.topics)
	})
}

package rocketmq

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/capbus/gocap/internal/remoting"
	"github.com/capbus/gocap/transport/internal/broker"
)

const (
	// memberPrefix starts the ids of the transport's members. All releases must agree on those ids, and on owner.
	memberPrefix = "gocap-member@"
	// rejoinTime is how long other clients can take to join a restarted broker. Their heartbeats are 30 s apart.
	rejoinTime = 40 * time.Second
)

// memberID includes the member's topics, because those of a group's members differ during a rollout.
func memberID(unique string, topics []string) string {
	parts := []string{memberPrefix + unique}
	for _, topic := range topics {
		parts = append(parts, digest(topic))
	}
	return strings.Join(parts, "#")
}

func isOtherClient(id string) bool { return !strings.HasPrefix(id, memberPrefix) }

// owner returns which of the sorted members reads a queue. It does not depend on other brokers, about
// which the members may disagree. No lock is needed: if two read a queue for a moment, both read it in
// order, and the inbox drops the repeats.
func owner(q remoting.Queue, members []string) string {
	topic := "#" + digest(q.Topic)
	members = slices.DeleteFunc(slices.Clone(members), func(id string) bool { return !strings.Contains(id, topic) })
	if len(members) == 0 {
		return ""
	}
	return members[(keyHash(digest(q.Topic+"/"+q.Broker))+int64(q.ID))%int64(len(members))]
}

// awaitOthers returns once the group has no members of other clients. They divide queues differently,
// and have no part in the inbox. Joining earlier would take queues from them.
func (s *session) awaitOthers(ctx context.Context, conn *remoting.Conn) error {
	var wait broker.Wait
	defer wait.End()
	until := time.Now()
	if _, seen := s.group.sawOthers.Load(s.broker); seen {
		until = until.Add(rejoinTime)
	}
	for {
		members, err := conn.Members(ctx, s.group.name)
		if err != nil {
			return err
		}
		if slices.ContainsFunc(members, isOtherClient) {
			s.group.sawOthers.Store(s.broker, nil)
			until = time.Now().Add(2 * time.Second) // their last commits are not confirmed, so they can arrive late
		} else if !time.Now().Before(until) {
			s.group.sawOthers.Delete(s.broker)
			return nil
		}
		s.recovered()
		wait.Begin(s.src, fmt.Sprintf("consumer group %s has members of another client on broker %s; stop the old instances", s.group.name, s.broker))
		if err := broker.Sleep(ctx, 500*time.Millisecond); err != nil {
			return err
		}
	}
}

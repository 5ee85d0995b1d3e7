package rocketmq

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"sync"
	"time"

	"github.com/capbus/gocap/internal/remoting"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/internal/broker"
)

// safeRetentionHours is a week, which outlasts a group that is stopped over a long weekend.
const safeRetentionHours = 168

// notice is an event that Audit reports for as long as a loss.
type notice struct {
	text string
	at   time.Time
}

// Audit implements transport.Auditor.
func (t *Transport) Audit(ctx context.Context) transport.Findings {
	return t.auditor.Audit(ctx, func(ctx context.Context) ([]string, error) {
		if err := t.usable(); err != nil {
			return nil, err
		}
		risks := t.inspectTopics(ctx)
		brokers, failure := t.inspectBrokers(ctx)
		for _, g := range t.groups.Range {
			found, err := t.inspectGroup(ctx, g.(*group))
			risks = append(risks, found...)
			failure = cmp.Or(failure, err)
		}
		return broker.Union(risks, t.auditor.Settings(brokers.risks...)), failure
	})
}

func (t *Transport) inspectTopics(ctx context.Context) (risks []string) {
	for _, topic := range t.allTopics() {
		found, _ := t.directory.find(ctx, topic) // inspectBrokers reports an outage
		for _, k := range found.keys {
			if b := found.broker(k.broker); min(b.ReadQueues, b.WriteQueues) < k.count {
				risks = append(risks, fmt.Sprintf("queues of RocketMQ topic %s on broker %s are unavailable, so their keys and unread messages wait; "+
					"if they were removed, see docs/rocketmq.md#order", topic, k.broker))
			}
		}
		if found.disputed != nil {
			risks = append(risks, describeDispute(topic, found.disputed))
		}
		if !found.keysShared && len(found.keys) > 1 {
			risks = append(risks, t.auditor.Settings(fmt.Sprintf("an instance that starts while a broker of RocketMQ topic %s is down can reorder keys; "+
				"set its rocketmq.Config.KeyQueues to %q", topic, found.keys))...)
		}
	}
	return risks
}

// brokerFindings are the results of inspectBrokers.
type brokerFindings struct {
	answered  int // brokers, including those that hide their settings
	risks     []string
	unflushed []string // the brokers for which losesInPowerFailure is true
}

// inspectBrokers reads the brokers' settings, and notes their size limit.
func (t *Transport) inspectBrokers(ctx context.Context) (found brokerFindings, _ error) {
	brokers, err := t.brokers(ctx)
	if err != nil {
		return found, err
	}
	var mu sync.Mutex
	var limits []int64
	errs := t.onEach(ctx, brokers, func(conn *remoting.Conn, b remoting.Broker) error {
		settings, err := conn.Settings(ctx)
		mu.Lock()
		defer mu.Unlock()
		if _, refused := errors.AsType[*remoting.Error](err); err == nil || refused {
			found.answered++
		}
		if remoting.Is(err, remoting.NoPermission, remoting.NotSupported) {
			found.risks = append(found.risks, "RocketMQ's settings cannot be read by this user or through a proxy; check flushDiskType, brokerRole and fileReservedTime yourself")
			return nil
		} else if err != nil {
			return err
		}
		if limit, err := strconv.ParseInt(settings["maxMessageSize"], 10, 32); err == nil && limit > 0 {
			limits = append(limits, limit)
		}
		found.risks = append(found.risks, t.unsafeSettings(b, settings)...)
		if losesInPowerFailure(b, settings) {
			found.unflushed = append(found.unflushed, b.Name)
		}
		return nil
	})
	if len(limits) > 0 {
		t.brokerLimit.Store(slices.Min(limits))
	}
	return found, cmp.Or(errs...)
}

// losesInPowerFailure reports whether a broker is known to confirm a message that is only in its own memory.
func losesInPowerFailure(b remoting.Broker, settings map[string]string) bool {
	// Any other broker that waits for a replica confirms nothing while that is down.
	goesOnAlone := settings["enableDLegerCommitLog"] == "true" || settings["enableControllerMode"] == "true" || settings["enableAutoInSyncReplicas"] == "true"
	replicated := waitsForReplica(settings) && (b.Replicas > 0 || !goesOnAlone)
	return settings["flushDiskType"] == "ASYNC_FLUSH" && !replicated
}

func waitsForReplica(settings map[string]string) bool {
	if settings["enableDLegerCommitLog"] == "true" {
		return true
	}
	// RocketMQ 5 counts the master in inSyncReplicas, so with its default of 1, SYNC_MASTER waits for no replica.
	byController := settings["allAckInSyncStateSet"] == "true" && settings["enableControllerMode"] == "true"
	return settings["brokerRole"] == "SYNC_MASTER" && (settings["inSyncReplicas"] != "1" || byController)
}

func (t *Transport) unsafeSettings(b remoting.Broker, settings map[string]string) (risks []string) {
	note := func(text string, accepted bool) {
		risks = append(risks, t.auditor.Setting("RocketMQ broker "+b.Name+" "+text, transport.Setting{Name: text, Accepted: accepted}))
	}
	add := func(text string) { note(text, false) }
	lossy := func(text string) { note(text, t.cfg.AllowLoss) }
	if settings["flushDiskType"] != "SYNC_FLUSH" {
		lossy("confirms messages before they are on disk, so a power failure loses some; set flushDiskType=SYNC_FLUSH")
	}
	if b.Replicas == 0 {
		lossy("has no replica, so the loss of its disk loses messages")
	} else if !waitsForReplica(settings) {
		lossy("confirms messages before a replica has them; set brokerRole=SYNC_MASTER, and on RocketMQ 5 also inSyncReplicas=2")
	}
	if hours, err := strconv.Atoi(settings["fileReservedTime"]); err == nil && hours < safeRetentionHours {
		add(fmt.Sprintf("deletes messages after %d hours, even unread ones; raise fileReservedTime to %d or more", hours, safeRetentionHours))
	}
	return risks
}

// inspectGroup also finds the losses of a group that is paused.
func (t *Transport) inspectGroup(ctx context.Context, g *group) (risks []string, failure error) {
	g.mu.Lock()
	topics := g.topics
	for _, route := range g.unrouted {
		risks = append(risks, t.auditor.Settings(fmt.Sprintf("consumer group %s skips the messages with tag %.100q in RocketMQ topic %s, "+
			"which has no route in rocketmq.Config.Routes", g.name, route.Tag, route.Topic))...)
	}
	if time.Since(g.unreadable.at) < broker.LossVisible {
		risks = append(risks, g.unreadable.text)
	}
	g.mu.Unlock()
	for _, topic := range topics {
		positions, err := t.positions(ctx, g.name, topic)
		failure = cmp.Or(failure, err)
		if slices.ContainsFunc(positions, func(p position) bool { return p.committed != remoting.NoOffset && p.committed < p.oldest }) {
			t.deletedUnread(ctx, g.name, topic)
		}
	}
	return risks, failure
}

func (t *Transport) deletedUnread(ctx context.Context, group, topic string) {
	t.auditor.Lost(ctx, "RocketMQ has deleted messages of topic %s before consumer group %s read them; check fileReservedTime and the broker's disk", topic, group)
}

package deploy

import (
	"context"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/capbus/gocap/internal/metadata"
	"github.com/capbus/gocap/internal/metadata/groupdef"
	"github.com/capbus/gocap/internal/util/backoff"
	"github.com/capbus/gocap/transport"
)

const (
	// countTimeout bounds one count of a queue's consumers.
	countTimeout = 5 * time.Second
	// consumerLinger is how long a broker may count the consumer of a process that has died with its host.
	consumerLinger = 15 * time.Second
	// recountInterval separates the counts during that time.
	recountInterval = 500 * time.Millisecond
)

// checkOtherDatabase refuses a group that these tables have never had, if its queue has consumers. Those use other
// tables, so each message would reach only one of the two. A group without any order may have tables for each instance.
func (d *Deployer) checkOtherDatabase(ctx context.Context, s *startState) error {
	counter, ok := transport.As[transport.ConsumerCounter](d.cfg.Transport)
	if !ok {
		return nil
	}
	groups := d.cfg.Consumer.Groups()
	for i, src := range d.cfg.Consumer.Sources() {
		keepsOrder := src.Ordered || src.MayOrder
		if !keepsOrder || s.hasHad(d.cfg.Self.Version, groups[i]) {
			continue
		}
		n, err := countConsumers(ctx, counter, src)
		if err != nil {
			return nil //nolint:nilerr // a bus starts while the broker is down
		}
		if n > 0 {
			if err := d.awaitOwnQueue(ctx, counter, groups[i], src); err != nil {
				return err
			}
		}
	}
	return nil
}

// hasHad reports whether the tables know a group, also from before format 13.
func (s *startState) hasHad(version, group string) bool {
	isGroup := func(g metadata.KnownGroup) bool { return g.Version == version && g.Name == group }
	return s.find(version, group) != nil || slices.ContainsFunc(s.known, isGroup)
}

// countConsumers leaves most of the time of Start to its other steps, in case the broker does not answer.
func countConsumers(ctx context.Context, counter transport.ConsumerCounter, src transport.Source) (int, error) {
	timeout := countTimeout
	if deadline, ok := ctx.Deadline(); ok {
		timeout = min(timeout, time.Until(deadline)/4)
	}
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	return counter.Consumers(ctx, src)
}

// awaitOwnQueue succeeds once the consumers of a queue have gone, or have turned out to use these tables.
func (d *Deployer) awaitOwnQueue(ctx context.Context, counter transport.ConsumerCounter, group string, src transport.Source) error {
	// An instance defines its group before it receives, so one that has started at the same time is found here.
	if defined, err := d.isDefined(ctx, group); defined || err != nil {
		return err
	}
	d.cfg.Log.LogAttrs(ctx, slog.LevelInfo, "waiting for the consumers of another database to leave the group's queue",
		slog.String("queue", src.Group), slog.Duration("wait", consumerLinger))
	for began := time.Now(); time.Since(began) < consumerLinger && backoff.Sleep(ctx, recountInterval); {
		if n, err := countConsumers(ctx, counter, src); n == 0 && err == nil {
			return nil
		}
		if defined, _ := d.isDefined(ctx, group); defined { // after an error, the refusal stands
			return nil
		}
	}
	return fmt.Errorf("queue %s has consumers, but these tables have never had the group %s, so its messages would be split between two databases; "+
		"give each environment its own virtual host or Options.Version, or stop the other consumers first; "+
		"if each instance is meant to have its own database, add subscribe.Unordered (docs/rabbitmq.md#one-database-for-each-group)", src.Group, group)
}

func (d *Deployer) isDefined(ctx context.Context, group string) (bool, error) {
	ctx, cancel := context.WithTimeout(ctx, replyTimeout)
	defer cancel()
	groups, err := groupdef.All(ctx, d.cfg.Storage)
	if err != nil {
		return false, fmt.Errorf("storage: %w", err)
	}
	return (&startState{groups: groups}).find(d.cfg.Self.Version, group) != nil, nil
}

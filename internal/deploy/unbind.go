package deploy

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"time"

	"github.com/capbus/gocap/internal/consumer"
	"github.com/capbus/gocap/internal/metadata"
	"github.com/capbus/gocap/internal/metadata/groupdef"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/transport"
)

// An operator who removes the last subscription of a group may have no connection to the broker, so a running instance
// removes the bindings. It claims that in the definition, and a Start with that group waits for it. A late
// Unbind could otherwise remove a binding that this Start declares.

// releaseTimeout bounds the write that ends such a claim, which is also made during a Stop.
const releaseTimeout = 5 * time.Second

var errUnbinding = errors.New("another instance is removing the bindings of the group")

// checkUnbinding returns errUnbinding while a running instance may remove a binding of a group.
func (d *Deployer) checkUnbinding(ctx context.Context, g *groupdef.Group) error {
	if g.Unbinder == "" {
		return nil
	}
	peers, err := d.readPeers(ctx)
	if err == nil && hasInstance(peers, g.Unbinder) {
		return errUnbinding
	}
	return err
}

func hasInstance(instances []operator.Instance, id string) bool {
	return slices.ContainsFunc(instances, func(in operator.Instance) bool { return in.ID == id })
}

// unbindUnneeded serves this instance's groups, and those that have no subscription left.
func (d *Deployer) unbindUnneeded(ctx context.Context, groups groupdef.Groups, peers []operator.Instance) error {
	for name, g := range groups {
		concerned := d.cfg.Self.Serves(name) || len(g.Subscriptions) == 0
		if len(g.Unneeded) == 0 || !concerned || hasInstance(peers, g.Unbinder) {
			continue
		}
		if err := d.unbind(ctx, name, g.Unbinder); err != nil {
			return fmt.Errorf("remove bindings of group %s: %w", name, err)
		}
	}
	return nil
}

// unbind takes the claim from its former holder, who is this instance or no longer runs.
func (d *Deployer) unbind(ctx context.Context, group, formerHolder string) error {
	claimed, err := groupdef.Update(ctx, d.cfg.Storage, d.cfg.Self.Version, group, func(g *groupdef.Group) error {
		switch {
		case g.Unbinder != formerHolder:
		case len(g.Subscriptions) > 0:
			return d.keepBindings(ctx, g)
		default:
			g.Unbinder = d.cfg.Self.ID
		}
		return nil
	})
	if err != nil || claimed.Unbinder != d.cfg.Self.ID {
		return err
	}
	outage := d.unbindInBroker(ctx, group, claimed.Unneeded)
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), releaseTimeout)
	defer cancel()
	_, err = groupdef.Update(ctx, d.cfg.Storage, d.cfg.Self.Version, group, func(g *groupdef.Group) error {
		if g.Unbinder == d.cfg.Self.ID {
			g.Unbinder = ""
		}
		if outage == nil {
			g.Unneeded = slices.DeleteFunc(g.Unneeded, func(topic string) bool { return slices.Contains(claimed.Unneeded, topic) })
		}
		return nil
	})
	return errors.Join(outage, err)
}

// keepBindings has the receivers drop the unneeded topics of a group that lives on. It has some if 0.13.0 has removed
// a subscription, or if one has returned before the group was unbound.
func (d *Deployer) keepBindings(ctx context.Context, g *groupdef.Group) error {
	removed := slices.DeleteFunc(slices.Clone(g.Former), func(f groupdef.Former) bool { return !slices.Contains(g.Unneeded, f.Topic) })
	g.Unneeded = nil
	g.Unbinder = ""
	return groupdef.MarkRemoved(ctx, d.cfg.Storage, g, removed)
}

// unbindInBroker returns only an error after which another attempt can succeed. It logs any other.
func (d *Deployer) unbindInBroker(ctx context.Context, group string, topics []string) error {
	if len(topics) == 0 || d.cfg.InProcess { // an in-process queue ends with its process
		return nil
	}
	source := consumer.QueueName(group, d.cfg.Self.Version)
	queue, err := metadata.FindGroupQueue(ctx, d.cfg.Storage, source)
	if err != nil || queue != nil && !queue.Unbinds { // the removal has said that it keeps filling
		return err
	}
	err = d.unbindUnread(ctx, source, topics)
	attrs := []slog.Attr{slog.String("group", group), slog.Any("topics", topics)}
	if queue != nil {
		attrs = append(attrs, slog.String("queue", queue.Name))
	}
	switch {
	case err == nil:
		d.cfg.Log.LogAttrs(ctx, slog.LevelInfo, "bindings of a removed group removed", attrs...)
	case errors.Is(err, errQueueIsRead):
		d.cfg.Log.LogAttrs(ctx, slog.LevelInfo, "the queue of a removed group stays bound, because another service reads it", attrs...)
	case errors.Is(err, transport.ErrUnavailable) || ctx.Err() != nil:
		return err
	default:
		d.cfg.Log.LogAttrs(ctx, slog.LevelWarn, "the queue of a removed group keeps filling unless you have deleted it; see docs/deploying.md#removing-a-subscription",
			append(attrs, slog.Any("err", err))...)
	}
	return nil
}

var errQueueIsRead = errors.New("the queue has consumers")

// unbindUnread spares a queue that has consumers. No instance on these tables has the group, so a service with other
// tables has taken it over, and would miss the messages.
func (d *Deployer) unbindUnread(ctx context.Context, source string, topics []string) error {
	unbinder, ok := transport.As[transport.Unbinder](d.cfg.Transport)
	if !ok {
		return errors.ErrUnsupported
	}
	if counter, ok := transport.As[transport.ConsumerCounter](d.cfg.Transport); ok {
		consumers, err := counter.Consumers(ctx, transport.Source{Group: source})
		if err != nil {
			return err
		}
		if consumers > 0 {
			return errQueueIsRead
		}
	}
	return unbinder.Unbind(ctx, source, topics...)
}

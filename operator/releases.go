package operator

import (
	"context"
	"slices"

	"github.com/capbus/gocap/internal/metadata"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/transport"
)

// releases has the handlers of one group, as each running instance has them and as the last one had them.
type releases [][]metadata.KnownHandler

// releasesOf returns none for the outbox, whose group is empty.
func (o *Operator) releasesOf(ctx context.Context, group string, instances []Instance) (all releases, _ error) {
	if group == "" {
		return nil, nil
	}
	known, err := metadata.Open[metadata.KnownGroup](o.store, metadata.KnownGroups).All(ctx)
	if err != nil {
		return nil, err
	}
	for _, g := range known {
		if g.Name == group {
			all = append(all, g.Handlers)
		}
	}
	for _, in := range instances {
		var handlers []metadata.KnownHandler
		for _, s := range in.Subscriptions {
			if s.Group == group {
				handlers = append(handlers, metadata.KnownHandler{Name: s.Name, Topic: s.Topic})
			}
		}
		all = append(all, handlers)
	}
	return all, nil
}

// haveBoth reports whether one release has the handlers of both rows. Otherwise their subscribers may be two
// names of the same handler.
func (r releases) haveBoth(a, b *storage.Row) bool {
	return slices.ContainsFunc(r, func(handlers []metadata.KnownHandler) bool {
		return hasHandlerOf(handlers, a) && hasHandlerOf(handlers, b)
	})
}

func hasHandlerOf(handlers []metadata.KnownHandler, row *storage.Row) bool {
	return slices.ContainsFunc(handlers, func(h metadata.KnownHandler) bool {
		return h.Name == row.Subscriber && transport.Match(h.Topic, row.Topic)
	})
}

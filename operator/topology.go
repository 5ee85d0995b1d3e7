package operator

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/capbus/gocap/internal/metadata"
)

// stoppedGroups returns the groups that the service has had, and that none of its instances reports.
func (o *Operator) stoppedGroups(ctx context.Context, instances []Instance) ([]metadata.KnownGroup, error) {
	groups, err := metadata.Open[metadata.KnownGroup](o.storage, metadata.KnownGroups).All(ctx)
	if err != nil && !errors.Is(err, ErrNoMetadata) {
		return nil, fmt.Errorf("known groups: %w", err)
	}
	return slices.DeleteFunc(groups, func(g metadata.KnownGroup) bool {
		return slices.ContainsFunc(instances, func(in Instance) bool { return in.Serves(g.Name) })
	}), nil
}

// rememberedLinks returns the topics that the service has published, and those of its stopped groups.
func (o *Operator) rememberedLinks(ctx context.Context, instances []Instance) (links []topicLink, err error) {
	published, err := metadata.Open[string](o.storage, metadata.KnownTopics).All(ctx)
	if err != nil && !errors.Is(err, ErrNoMetadata) {
		return nil, fmt.Errorf("known topics: %w", err)
	}
	for _, topic := range published {
		links = append(links, topicLink{Link: Link{Service: o.service}, topic: topic})
	}
	groups, err := o.stoppedGroups(ctx, instances)
	for _, g := range groups {
		for _, topic := range g.Topics {
			links = append(links, topicLink{Link: Link{Service: o.service, Group: g.Name}, topic: topic, subscription: true})
		}
	}
	return links, err
}

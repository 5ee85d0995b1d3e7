package processor

import (
	"context"
	"slices"
	"time"

	"github.com/capbus/gocap/internal/metadata/groupdef"
	"github.com/capbus/gocap/storage"
)

// A sent row with an id of the application makes Publish report a duplicate. So it stays for as long as the inbox
// of the same tables would drop that id: otherwise Publish would accept a job that never runs.

// Needed rows expire again, so that no batch has to pass them. The first of a round are examined by the next round.
// Those beyond one batch wait for a part of the retention, which bounds how often a large backlog is written.
const (
	shortExtension         = time.Second
	extensionsPerRetention = 24
)

// idGuard keeps the needed rows of one version during one round.
type idGuard struct {
	store       storage.Storage
	version     string
	definitions *groupdef.Catalog
	begun       time.Time
	long        time.Duration
	shortLeft   int // how many more rows get shortExtension
}

func (c *Collector) newIDGuard(version string) *idGuard {
	return &idGuard{
		store: c.Storage, version: version, definitions: groupdef.NewCatalog(c.Storage, version), begun: time.Now(),
		long: max(c.KeepGivenIDs/extensionsPerRetention, shortExtension), shortLeft: c.BatchSize,
	}
}

// protect prepares a batch of the outbox. Its result returns the number of extended rows that count towards a full batch.
func (g *idGuard) protect(p *storage.Purge) (extended func() int) {
	count := 0
	if p.Box == storage.Outbox {
		p.Extension = max(g.long, time.Since(g.begun)) // or the same rows could keep a long round from ending
		if g.shortLeft > 0 {
			p.Extension = shortExtension
		}
		p.Needed = func(ctx context.Context, expired []storage.SentID) ([]storage.ID, error) {
			needed, err := g.needed(ctx, expired)
			g.shortLeft -= len(needed)
			count = len(needed)
			return needed, err
		}
	}
	return func() int { return count }
}

func (g *idGuard) needed(ctx context.Context, expired []storage.SentID) ([]storage.ID, error) {
	groups, err := g.definitions.Current(ctx)
	if err != nil {
		return nil, err
	}
	byTopic := map[string][]string{}
	for _, row := range expired {
		byTopic[row.Topic] = append(byTopic[row.Topic], row.ID.String())
	}
	dropped := map[string]bool{}
	for topic, ids := range byTopic {
		for _, scope := range scopesOf(groups, g.version, topic) {
			if err := g.markDropped(ctx, scope, ids, dropped); err != nil {
				return nil, err
			}
		}
	}
	var needed []storage.ID
	for _, row := range expired {
		if dropped[row.ID.String()] {
			needed = append(needed, row.ID)
		}
	}
	return needed, nil
}

// scopesOf returns where the inbox looks for the duplicates of a topic's message.
func scopesOf(groups groupdef.Groups, version, topic string) (scopes []storage.InboxScope) {
	for _, g := range groups {
		for _, s := range g.Subscriptions {
			if !s.Overlaps(topic) {
				continue
			}
			for _, h := range s.Handlers {
				for _, subscriber := range g.SubscribersOf(h.Name, time.Time{}) {
					scope := storage.InboxScope{Version: version, Group: g.Name, Subscriber: subscriber, Topic: topic}
					if !slices.Contains(scopes, scope) {
						scopes = append(scopes, scope)
					}
				}
			}
		}
	}
	return scopes
}

// markDropped marks the ids that a scope has, unless a new message would replace their row.
func (g *idGuard) markDropped(ctx context.Context, scope storage.InboxScope, ids []string, dropped map[string]bool) error {
	for part := range slices.Chunk(ids, storage.MaxReceivedIDs) {
		received, err := g.store.FindReceived(ctx, scope, part)
		if err != nil {
			return err
		}
		if len(received) == 0 {
			continue
		}
		replaceable, err := g.store.FindFailed(ctx, scope, received)
		if err != nil {
			return err
		}
		for _, id := range received {
			dropped[id] = dropped[id] || !slices.Contains(replaceable, id)
		}
	}
	return nil
}

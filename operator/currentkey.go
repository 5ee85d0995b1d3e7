package operator

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/capbus/gocap/internal/message/ids"
	"github.com/capbus/gocap/internal/message/wire"
	"github.com/capbus/gocap/internal/metadata/groupdef"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/transport"
)

// A row blocks only the rows with the same stored key and version, under its subscriber and in the siblings. If its
// subscription has had another order since it failed, it needs the key that its message would get now; see package
// internal/consumer/orderkey. A row under a former subscriber keeps its seq when it moves, but blocks nothing until then.

// Why later rows would not wait for a retried one.
const (
	inOtherVersion      = "instances of another version get the later messages with its key, which would not wait for it"
	inSharedOrder       = "its handler has joined a shared order, whose later messages with its key might not wait for it"
	inOtherSubscription = "its handler is now in another subscription, whose later messages with its key might not wait for it"
	inChangedOrder      = "the order of its subscription has changed, so later messages with its key might not wait for it"
)

// assignKeys sets the fields key and unguarded.
func (k *orderCheck) assignKeys(ctx context.Context, failed []*candidate) error {
	type route struct{ version, group, subscriber, topic string }
	routes := map[route]destination{}
	to := make([]destination, len(failed))
	var unclear []storage.ID
	for i, c := range failed {
		r := route{c.Version, c.Group, c.Subscriber, c.Topic}
		if _, known := routes[r]; !known {
			routes[r] = k.destinationOf(c.Row)
		}
		to[i] = routes[r]
		if slices.ContainsFunc(to[i].handlers, func(s Subscription) bool { return !s.keepsKey(c.Key) }) {
			unclear = append(unclear, c.ID)
		}
	}
	headers, err := k.headersWithKey(ctx, unclear)
	if err != nil {
		return err
	}
	for i, c := range failed {
		c.unguarded = to[i].unguarded
		for n, s := range to[i].handlers {
			key, known := s.currentKey(c.Key, headers[c.ID])
			if !known || n > 0 && key != c.key {
				c.unguarded = cmp.Or(c.unguarded, inChangedOrder)
			}
			c.key = cmp.Or(key, c.key)
		}
		if k.mayPrecedeOtherKind(c.Row) {
			c.unguarded = cmp.Or(c.unguarded, inChangedOrder)
		}
	}
	return nil
}

// mayPrecedeOtherKind reports whether a row's shared order may have switched between OrderedWith and Sequential since
// the row was stored. Even after a rollback, no search by its key finds the later rows from that time.
func (k *orderCheck) mayPrecedeOtherKind(row *storage.Row) bool {
	return slices.ContainsFunc(k.defined, func(g *groupdef.Group) bool {
		s := g.Subscription(row.Subscriber)
		isOfRow := s != nil && g.Version == row.Version && g.Name == row.Group
		return isOfRow && s.SharesOrder() && (s.MixedKeys || row.AddedAt.Before(s.MixedUntil))
	})
}

// destination is what the running instances do with the messages that follow a row.
type destination struct {
	handlers  []Subscription // the ordered ones
	unguarded string
}

func (k *orderCheck) destinationOf(row *storage.Row) (d destination) {
	var own, orders []Subscription
	for _, in := range k.running {
		if in.Silent {
			continue
		}
		continues := k.box == Published && (slices.Contains(in.AlsoVersions, row.Version) || slices.Contains(in.Publishes, row.Topic))
		for _, s := range in.Subscriptions {
			switch {
			case row.Subscriber == "" || s.Group != row.Group || !transport.Match(s.Topic, row.Topic):
			case s.Name == row.Subscriber:
				own = append(own, s)
				continues = continues || s.hasOrder()
			case s.Ordered && !k.releases[row.Group].haveBoth(row, &storage.Row{Record: &storage.Record{Subscriber: s.Name, Topic: row.Topic}}):
				orders = append(orders, s)
			}
		}
		if continues && in.Version != row.Version {
			d.unguarded = inOtherVersion
		}
	}
	if len(own) == 0 && len(orders) > 0 {
		return destination{handlers: orders, unguarded: inSharedOrder}
	}
	if assigned := k.assignedElsewhere(row); assigned != nil {
		own = handlersFor(assigned, row.Topic)
		if assigned.Order != groupdef.Unordered {
			d.unguarded = cmp.Or(d.unguarded, inOtherSubscription)
		}
	} else if len(own) == 0 {
		own = k.definedHandlers(row)
	}
	d.handlers = slices.DeleteFunc(own, func(s Subscription) bool { return !s.hasOrder() })
	return d
}

// assignedElsewhere returns the subscription to which a row would move after its retry, or nil.
func (k *orderCheck) assignedElsewhere(row *storage.Row) *groupdef.Subscription {
	for _, g := range k.defined {
		if g.Version != row.Version || g.Name != row.Group || g.Subscription(row.Subscriber).Overlaps(row.Topic) {
			continue
		}
		for i := range g.Subscriptions {
			s := &g.Subscriptions[i]
			isOfRow := func(h groupdef.Handler) bool {
				return transport.Match(h.Topic, row.Topic) && slices.Contains(g.NamesOf(s, h), row.Subscriber)
			}
			if slices.ContainsFunc(s.Handlers, isOfRow) {
				return s
			}
		}
	}
	return nil
}

// definedHandlers returns the handlers of a row as its group has stored them, for a service that is stopped.
func (k *orderCheck) definedHandlers(row *storage.Row) (handlers []Subscription) {
	for _, g := range k.defined {
		if s := g.Subscription(row.Subscriber); s != nil && g.Version == row.Version && g.Name == row.Group {
			handlers = append(handlers, handlersFor(s, row.Topic)...)
		}
	}
	return handlers
}

func handlersFor(s *groupdef.Subscription, topic string) (handlers []Subscription) {
	for _, h := range s.Handlers {
		if transport.Match(h.Topic, topic) {
			handlers = append(handlers, Subscription{
				Topic: h.Topic, Ordered: s.Order == groupdef.ByKey || s.Order == groupdef.Sequential,
				DefaultOrder: s.Order == groupdef.ByPublisher, Sequential: s.Order == groupdef.Sequential,
			})
		}
	}
	return handlers
}

func (s Subscription) hasOrder() bool { return s.Ordered || s.DefaultOrder }

// keepsKey reports whether a stored key is of the kind that an ordered subscription gives.
func (s Subscription) keepsKey(stored string) bool {
	sequence := strings.HasPrefix(stored, wire.SequenceKey)
	if s.Sequential || sequence {
		return s.Sequential == sequence
	}
	scoped := wire.UnscopedKey(stored) != stored
	return stored != "" && scoped == s.DefaultOrder
}

// currentKey returns the stored key that an ordered subscription gives the message of a row. If only an instance
// can know that, it returns one by which later rows can be searched. headers may be nil if they have no key.
func (s Subscription) currentKey(stored string, headers map[string]string) (key string, known bool) {
	key = headers[transport.HeaderKey]
	publisher := headers[wire.HeaderPublisher]
	switch {
	case s.keepsKey(stored):
		return stored, true
	case s.Sequential: // it depends on the partition
		return cmp.Or(stored, wire.SequenceKey), false
	case strings.HasPrefix(stored, wire.SequenceKey):
		return stored, false
	case key == "":
		return stored, true
	case s.Ordered:
		return ids.Short(key), true
	}
	// The scope of a pattern has the topic on some transports. On the others, a foreign message has no scope.
	return wire.ScopedKey(key, publisher, ""), !transport.IsPattern(s.Topic) || publisher == ""
}

// headersWithKey returns the headers of those inbox rows whose message has an ordering key.
func (o *Operator) headersWithKey(ctx context.Context, rows []storage.ID) (map[storage.ID]map[string]string, error) {
	headers := map[storage.ID]map[string]string{}
	p := storage.Page{Limit: storage.MaxPage, Content: true, HeaderPart: wire.AnyKeyHeader}
	for more := len(rows) > 0; more; more = p.After != 0 {
		l, err := o.store.List(ctx, Filter{Box: Received, IDs: rows}, p)
		if err != nil {
			return nil, err
		}
		for _, row := range l.Rows {
			h, _ := wire.DecodeHeaders(row.Headers) // a row with damaged ones cannot run
			headers[row.ID] = map[string]string{transport.HeaderKey: h[transport.HeaderKey], wire.HeaderPublisher: h[wire.HeaderPublisher]}
		}
		p.After = l.Next
	}
	return headers, nil
}

package consumer

import (
	"bytes"
	"context"

	"github.com/capbus/gocap/internal/ids"
	"github.com/capbus/gocap/internal/wire"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/transport"
)

// An alias is another id under which the record of a foreign CloudEvent may be stored. Release 0.2.0
// stores an event under the id of its delivery, as does a MapForeign that returns that id.
type alias struct {
	rec       *storage.Record
	id, event string
}

// aliases returns those of the records of a received message.
func (c *Consumer) aliases(m *transport.Message, recs []*storage.Record) (list []alias) {
	if c.store.operator == nil || !isForeign(m.Headers) || m.ID == "" {
		return nil
	}
	event := c.eventID(m)
	if event == "" {
		return nil
	}
	for _, rec := range recs {
		if rec.Subscriber == "" { // no index finds it by id; see reidentify
			continue
		}
		switch byEvent, byDelivery := ids.Short(event), ids.Short(m.ID); rec.MessageID {
		case byEvent:
			list = append(list, alias{rec, byDelivery, event})
		case byDelivery:
			list = append(list, alias{rec, byEvent, event})
		}
	}
	return list
}

// reidentify gives the copies of an unmatched CloudEvent the id that its redelivery would get.
func (g *group) reidentify(ctx context.Context, unmatched *storage.Record, copies []*storage.Record) error {
	m := message(unmatched)
	event := g.c.eventID(m)
	if event == "" {
		return nil
	}
	if identified, _ := g.c.identify(m); identified.ID == event {
		for _, rec := range copies {
			rec.MessageID = ids.Short(event)
		}
	}
	return g.applyAliases(ctx, g.c.aliases(m, copies))
}

// applyAliases gives each record that is stored under its alias that id, so that the insert drops
// it. It retries until ctx ends.
func (g *group) applyAliases(ctx context.Context, list []alias) error {
	for _, a := range list {
		other := *a.rec
		other.MessageID = a.id
		known, err := g.awaitStoredAs(ctx, &other)
		if err != nil {
			return err
		}
		if known == nil || !bytes.Equal(known.Body, a.rec.Body) {
			continue
		}
		// Release 0.2.0 has not stored AMQP's content type, by which a compressed event is recognized.
		if event := g.c.eventID(message(known)); event == a.event || event == "" && wire.IsGzip(known.Body) {
			a.rec.MessageID = a.id
		}
	}
	return nil
}

package mongodb

import (
	"context"
	"strings"

	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo"

	"github.com/capbus/gocap/storage"
)

// Relabel implements storage.Member, in one transaction.
func (m *member) Relabel(ctx context.Context, labels ...storage.Label) error {
	return m.s.do(ctx, "relabel", func(ctx context.Context) error {
		return inTx(ctx, func() error { return m.relabel(ctx, labels) })
	})
}

func (m *member) relabel(ctx context.Context, labels []storage.Label) error {
	filter := m.owned(mapped(labels, func(label storage.Label) storage.ID { return label.ID }))
	filter["expires"] = missing()
	docs, err := find[message](ctx, m.box.Collection, filter, byID().SetProjection(searched(&storage.Filter{}, &storage.Page{})))
	if err != nil || len(docs) == 0 {
		return err
	}
	labelOf := make(map[uuid]storage.Label, len(labels))
	for _, label := range labels {
		labelOf[uuid(label.ID)] = label
		if label.Key != "" {
			m.s.hasKeys.Store(true)
		}
	}
	for _, d := range docs {
		d.relabel(labelOf[d.ID])
	}
	holders, err := m.holders(ctx, docs)
	if err != nil {
		return err
	}
	var updates []mongo.WriteModel
	var duplicates []*message
	for _, d := range docs {
		holder, taken := holders[d.identity()]
		if !taken || holder == d.ID {
			holders[d.identity()] = d.ID
			updates = append(updates, mongo.NewUpdateOneModel().SetFilter(bson.M{"_id": d.ID}).SetUpdate(d.labelUpdate()))
			continue
		}
		// Only a write makes this transaction conflict with one that deletes the holder as a duplicate of d.
		updates = append(updates, mongo.NewUpdateOneModel().SetFilter(bson.M{"_id": holder}).SetUpdate(bson.M{"$set": bson.M{fieldMark: bson.NewObjectID()}}))
		duplicates = append(duplicates, d)
	}
	if _, err = m.box.BulkWrite(ctx, updates); err == nil && len(duplicates) > 0 {
		_, err = m.s.remove(ctx, m.box, bson.M{"_id": inIDs(idsOf(duplicates))})
	}
	return err
}

// relabel changes the fields that depend on the subscriber or the key.
func (d *message) relabel(to storage.Label) {
	if tenant, has := strings.CutPrefix(d.Tenant, joined(d.Version, d.Group, d.Subscriber, "")); has {
		d.Tenant = joined(d.Version, d.Group, to.Subscriber, tenant)
	}
	d.Subscriber = to.Subscriber
	d.Key = toText(to.Key)
	d.Owner = 0
	d.Queue = ""
	d.Ordered = ""
	d.enqueue()
}

// labelUpdate returns the update that stores the result of relabel.
func (d *message) labelUpdate() bson.M {
	set := bson.M{"subscriber": d.Subscriber, "owner": d.Owner}
	unset := fields("unmatched")
	for name, value := range map[string]string{"key": d.Key, "queue": d.Queue, "ordered": d.Ordered, "tenant": d.Tenant} {
		if value == "" {
			unset = append(unset, bson.E{Key: name, Value: 1})
		} else {
			set[name] = value
		}
	}
	return bson.M{"$set": set, "$unset": unset}
}

package upgrade

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"go.mongodb.org/mongo-driver/v2/bson"

	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/integration/upgrade/service"
	"github.com/capbus/gocap/internal/testkit/testwait"
)

// testCollections checks that the working tree keeps the collections and indexes of the release,
// whose queries name those indexes.
func testCollections(t *testing.T, d *deployment, oldProgram, newProgram string) {
	t.Helper()
	indexesAfter := func(program, name string) (all []string) {
		start(t, program, name, d.with("plain", "coordinator")).stop()
		collections, err := d.mongo.ListCollectionNames(t.Context(), bson.M{"name": bson.M{"$regex": "^cap_"}})
		must(t, err)
		for _, collection := range collections {
			cursor, err := d.mongo.Collection(collection).Indexes().List(t.Context())
			must(t, err)
			var indexes []bson.Raw
			must(t, cursor.All(t.Context(), &indexes))
			for _, index := range indexes {
				all = append(all, collection+" "+index.String())
			}
		}
		return all
	}
	before, after := indexesAfter(oldProgram, "old"), indexesAfter(newProgram, "new")
	if len(before) == 0 {
		t.Fatal("the release has created no collection")
	}
	for _, index := range before {
		if !slices.Contains(after, index) {
			t.Errorf("the index %s has changed or is gone", index)
		}
	}
}

// testChunkedDocuments has one version send and handle a body that the other has stored in chunks.
func testChunkedDocuments(t *testing.T, d *deployment, writerProgram, readerProgram string) {
	t.Helper()
	const chunkedAbove = 4 << 20
	var text strings.Builder
	for i := 0; text.Len() <= chunkedAbove; i++ {
		fmt.Fprintf(&text, "%100d", i)
	}
	d.cfg.Lease = testwait.Timeout
	launch(t, writerProgram, "writer", d.cfg).do("publish", service.Event{Name: "large", Text: text.String()})
	if n, err := d.mongo.Collection("cap_chunks").CountDocuments(t.Context(), bson.M{}); err != nil || n == 0 {
		t.Fatalf("the message has %d chunks: %v", n, err)
	}
	reader := start(t, readerProgram, "reader", d.cfg)
	if effects := d.drain(1); len(effects) != 1 || effects[0].Sum != service.Sum(text.String()) {
		t.Errorf("the handler did not get the whole body once: %+v", effects)
	}
	reader.stop()
}

// abortTransactions ends the transactions that a killed instance has left open. The server would
// do so after 60 to 90 s, and lock their documents until then.
func (in *instance) abortTransactions() {
	in.t.Helper()
	ctx, admin := in.t.Context(), harness.MongoDatabase(in.t, in.mongoURL).Client().Database("admin")
	cursor, err := admin.Aggregate(ctx, bson.A{
		bson.M{"$currentOp": bson.M{"idleSessions": true}},
		bson.M{"$match": bson.M{"appName": in.mongoApp, "transaction": bson.M{"$exists": true}}},
		bson.M{"$project": bson.M{"id": "$lsid.id"}},
	})
	must(in.t, err)
	var sessions []bson.Raw
	must(in.t, cursor.All(ctx, &sessions))
	in.t.Logf("%s has left %d transactions open", in.name, len(sessions))
	if len(sessions) > 0 { // an empty list would mean all sessions
		must(in.t, admin.RunCommand(ctx, bson.M{"killSessions": sessions}).Err())
	}
}

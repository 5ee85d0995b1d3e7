package storagetest

import (
	"bytes"
	"slices"
	"sync"
	"time"

	"github.com/capbus/gocap/storage"
)

func relabelCases() []testCase {
	const keeps = "A relabelled row keeps everything else, such as its id, seq, due time, attempts and tenant."
	return []testCase{
		{"relabel/seq", keeps, relabelKeepsSeq},
		{"relabel/history", keeps, relabelKeepsHistory},
		{"relabel/held", keeps, relabelHeld},
		{"relabel/tenant", keeps, withTenants(relabelTenant)},
		{"relabel/large", keeps, relabelLarge},
		{"relabel/keys", "Relabel can give a row a key, or take it away.", relabelKeys},
		{"relabel/others", "Relabel skips all but the unfinished rows of the member.", relabelOthers},
		{"relabel/duplicate", "If another row has the message under the new subscriber, Relabel deletes the row instead.", relabelDuplicate},
		{"relabel/opposite", "Concurrent calls of Relabel must never delete both rows of a message.", relabelOpposite},
		{"relabel/page", "A call of Relabel has at most MaxPage labels.", relabelPage},
	}
}

func labelsOf(subscriber, key string, recs ...*storage.Record) (labels []storage.Label) {
	for _, rec := range recs {
		labels = append(labels, storage.Label{ID: rec.ID, Subscriber: subscriber, Key: key})
	}
	return labels
}

// relabel also changes the records.
func (e *env) relabel(m storage.Member, subscriber, key string, recs ...*storage.Record) {
	e.Helper()
	e.must(m.Relabel(e.op(), labelsOf(subscriber, key, recs...)...), "relabel")
	for _, rec := range recs {
		rec.Subscriber = subscriber
		rec.Key = key
	}
}

// copyFor returns the row of a message for another subscriber.
func copyFor(subscriber string, rec *storage.Record) *storage.Record {
	other := again(rec)
	other.Subscriber = subscriber
	return other
}

func relabelKeepsSeq(e *env) {
	m := e.join(storage.Inbox)
	recs := []*storage.Record{e.keyedDelivery("g", "a", "old"), e.keyedDelivery("g", "b", "old"), e.keyedDelivery("g", "s", "k\xff"), e.keyedDelivery("g", "a", "old")}
	for _, rec := range recs {
		e.accept(m, rec)
	}
	e.relabel(m, "s", "k\xff", recs[3], recs[1])
	e.relabel(m, "s", "k\xff", recs[0])
	e.wantHeads("the former subscriber", e.allHeads(m, "g", "a"))
	for _, rec := range recs {
		e.wantHeads("the new subscriber", e.allHeads(m, "g", "s"), rec)
		if rec != recs[2] {
			e.checkContent(e.inherit(m, rec)[0], rec)
		}
		e.mustSettle(m, succeed(rec))
	}
	if fresh := e.accept(m, again(recs[0])); len(fresh) > 0 {
		e.Errorf("a redelivery of a relabelled message is no duplicate")
	}
}

func relabelKeepsHistory(e *env) {
	m := e.join(storage.Inbox)
	rec := e.acceptedWithKeys(m, "k")[0]
	e.mustSettle(m, storage.Outcome{ID: rec.ID, Kind: storage.Retry, Attempt: 3, After: time.Hour, Error: "refused"})
	before := e.mustRead(e.store, storage.Inbox, rec.ID)
	e.relabel(m, "other", "new", rec)
	after := e.mustRead(e.store, storage.Inbox, rec.ID)
	samePlace := after.Position.Seq == before.Position.Seq && after.Position.DueAt.Equal(before.Position.DueAt) && after.AddedAt.Equal(before.AddedAt)
	if !samePlace || after.State() != storage.StateRetrying || after.Retries != 3 || after.LastError != "refused" {
		e.Errorf("the row was %+v, and is %+v", *before.Record, *after.Record)
	}
	if after.Subscriber != "other" || after.Key != "new" || after.Owner != 0 {
		e.Errorf("the row has the subscriber %q, the key %q and the owner %d", after.Subscriber, after.Key, after.Owner)
	}
}

func relabelHeld(e *env) {
	m := e.join(storage.Inbox)
	recs := e.acceptedWithKeys(m, "k", "k")
	e.mustSettle(m, storage.Outcome{ID: recs[0].ID, Kind: storage.Retry, Attempt: 1, After: storage.HoldFor(true), Error: "refused"})
	e.relabel(m, "other", "new", recs...)
	heads := e.allHeads(m, recs[0].Group, "other")
	e.wantHeads("the new subscriber", heads, recs[0])
	if held, callback := storage.HeldAt(e.mustRead(e.store, storage.Inbox, recs[0].ID).Position.DueAt); !held || !callback {
		e.Errorf("held is %t, and the pending callback %t", held, callback)
	}
}

func relabelTenant(e *env, m storage.Member) {
	recs := e.deliveries(2, "g", "former")
	recs[0].Tenant = "a"
	recs[1].Tenant = "b"
	e.accept(m, recs...)
	e.relabel(m, "s", "", recs[0])
	e.relabel(m, "s", "k", recs[1])
	found := e.tenantRound(m, storage.TenantQuery{Depth: 1, Keyed: true})
	if e.wantRows("the tenants of the new subscriber", found, recs...) && (found[0].Tenant != "a" || found[1].Tenant != "b") {
		e.Errorf("the tenants are %q and %q", found[0].Tenant, found[1].Tenant)
	}
}

// relabelLarge exceeds a document of MongoDB, and a default packet of MariaDB.
func relabelLarge(e *env) {
	m := e.join(storage.Inbox)
	rec := e.delivery("g", "a")
	rec.Body = bytes.Repeat([]byte("\xff\x00"), 17<<19)
	late := copyFor("b", rec)
	e.accept(m, rec)
	e.accept(m, late)
	e.relabel(m, "s", "k", rec)
	e.relabel(m, "s", "k", late)
	e.purge(storage.Inbox, 10)
	e.wantSet("the inbox", e.all(e.store, storage.Filter{Box: storage.Inbox}), rec)
	e.checkContent(e.inherit(m, rec)[0], rec)
}

func relabelKeys(e *env) {
	m := e.join(storage.Inbox)
	loses, gains := e.keyedDelivery("g", "a", "k"), e.delivery("g", "a")
	e.accept(m, loses, gains)
	e.must(m.Relabel(e.op(), storage.Label{ID: loses.ID, Subscriber: "s"}, storage.Label{ID: gains.ID, Subscriber: "s", Key: "k"}), "relabel")
	gains.Key = "k"
	e.wantHeads("the new subscriber", e.allHeads(m, "g", "s"), gains)
	lanes := []storage.Lane{{Group: "g", Subscriber: "a", Limit: 10}, {Group: "g", Subscriber: "s", Limit: 10}}
	e.wantRows("the unowned rows without a key", e.takeOver(m, storage.Query{Lanes: lanes}), loses)
}

func relabelOthers(e *env) {
	m, other := e.join(storage.Inbox), e.join(storage.Inbox)
	foreign := e.accepted(other)
	unowned := e.acceptShared(m, 1, "")[0]
	failed := e.accepted(m)
	e.mustSettle(m, storage.Outcome{ID: failed.ID, Kind: storage.Fail, Attempt: 1, After: time.Hour, Error: "refused", Callback: true})
	e.must(m.Relabel(e.op(), labelsOf("new", "k", foreign, unowned, failed, e.delivery("g", "s"))...), "relabel")
	e.must(m.Relabel(e.op()), "relabel nothing")
	e.wantSet("the new subscriber", e.all(e.store, storage.Filter{Box: storage.Inbox, Subscriber: "new"}))
	e.mustSettle(other, succeed(foreign))

	unchanged := e.accepted(m)
	e.relabel(m, unchanged.Subscriber, "", unchanged) // it is not its own duplicate
	e.inherit(other, unchanged)
}

func relabelDuplicate(e *env) {
	m := e.join(storage.Inbox)
	holders := e.deliveries(3, "g", "s")
	e.accept(m, holders...)
	e.mustSettle(m, succeed(holders[0]), failure(holders[1]))
	twice := e.delivery("g", "a")
	otherTopic := copyFor("a", holders[0])
	otherTopic.Topic = "other"
	late := []*storage.Record{copyFor("a", holders[0]), copyFor("a", holders[1]), copyFor("a", holders[2]), otherTopic, twice, copyFor("b", twice)}
	e.accept(m, late...)
	e.relabel(m, "s", "", late...)
	rows := e.all(e.store, storage.Filter{Box: storage.Inbox})
	others := slices.DeleteFunc(slices.Clone(rows), func(rec *storage.Record) bool { return rec.MessageID == twice.MessageID && rec.Subscriber == "s" })
	e.wantSet("the inbox", others, append(holders, otherTopic)...)
	if n := len(rows) - len(others); n != 1 {
		e.Errorf("of two rows of a message in one call, %d are left", n)
	}
}

func relabelOpposite(e *env) {
	first, second := e.join(storage.Inbox), e.join(storage.Inbox)
	for range 5 {
		rec := e.delivery("g", "a")
		other := copyFor("b", rec)
		e.accept(first, rec)
		e.accept(second, other)
		var calls sync.WaitGroup
		calls.Go(func() { _ = first.Relabel(e.op(), labelsOf("b", "", rec)...) }) // one may fail with a conflict
		calls.Go(func() { _ = second.Relabel(e.op(), labelsOf("a", "", other)...) })
		calls.Wait()
		if len(e.all(e.store, storage.Filter{Box: storage.Inbox, IDs: []storage.ID{rec.ID, other.ID}})) == 0 {
			e.Fatalf("both rows of a message are deleted")
		}
	}
}

func relabelPage(e *env) {
	m := e.join(storage.Inbox)
	recs := e.deliveries(storage.MaxPage, "g", "a")
	e.accept(m, recs...)
	e.relabel(m, "s", string(bytes.Repeat([]byte("k"), storage.MaxKeyBytes)), recs...)
	e.wantSet("the new subscriber", e.all(e.store, storage.Filter{Box: storage.Inbox, Subscriber: "s"}), recs...)
}

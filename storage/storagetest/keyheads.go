package storagetest

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"github.com/capbus/gocap/storage"
)

func keyHeadCases() []testCase {
	const why = "KeyHeads returns the head of each key in each of the subscriptions that has one."
	return []testCase{
		{"keyheads/few", why, keyHeadsOfFew},
		{"keyheads/many", why, keyHeadsOfMany},
		{"keyheads/seq", "Within a group, records with an ordering key get their seq in the order given.", keyHeadsKeepTheBatchsOrder},
	}
}

// wantKeyHeads compares the result of KeyHeads in the group "g" with the first of the unfinished records.
func (e *env) wantKeyHeads(unfinished []*storage.Record, subscribers, keys []string) []storage.KeyHead {
	e.Helper()
	got, err := e.store.KeyHeads(e.op(), storage.KeyHeadQuery{Version: e.version, Group: "g", Subscribers: subscribers, Keys: keys})
	e.must(err, "read the heads of keys")
	want := map[[2]string]storage.ID{}
	for _, rec := range slices.Backward(unfinished) {
		if rec.Group == "g" && slices.Contains(subscribers, rec.Subscriber) && slices.Contains(keys, rec.Key) {
			want[[2]string{rec.Subscriber, rec.Key}] = rec.ID
		}
	}
	if len(got) != len(want) {
		e.Errorf("%d keys have %d heads in %d subscriptions, want %d", len(keys), len(got), len(subscribers), len(want))
	}
	for _, h := range got {
		if id := want[[2]string{h.Subscriber, h.Key}]; h.ID != id {
			e.Fatalf("the head of %q in %q is %s, want %s", h.Key, h.Subscriber, storage.ID(h.ID), id)
		}
	}
	return got
}

func keyHeadsOfFew(e *env) {
	m := e.join(storage.Inbox)
	const key = "k\xff"
	recs := []*storage.Record{
		e.keyedDelivery("g", "a", key), e.keyedDelivery("g", "b", key), e.keyedDelivery("g", "a", key), e.keyedDelivery("g", "b", key),
		e.keyedDelivery("g", "c", key), e.keyedDelivery("g", "d", key), e.keyedDelivery("g", "a", "other"), e.keyedDelivery("h", "a", "other group"), e.delivery("g", "a"),
	}
	e.accept(m, recs...)
	e.mustSettle(m, succeed(recs[0]), storage.Outcome{ID: recs[1].ID, Kind: storage.Fail, Attempt: 1, After: time.Hour, Error: "refused", Callback: true},
		storage.Outcome{ID: recs[2].ID, Kind: storage.Retry, Attempt: 1, After: storage.HoldFor(false), Error: "refused"})
	for _, subscribers := range [][]string{nil, {"b"}, {"a", "b"}, {"a", "b", "d", "e"}} {
		e.wantKeyHeads(recs[2:], subscribers, []string{key, "other group", "unknown"})
		e.wantKeyHeads(recs[2:], subscribers, nil)
	}
	head := e.wantKeyHeads(recs[2:], []string{"b"}, []string{key})[0]
	own := e.heads(m, storage.HeadQuery{Group: "g", Subscriber: "b", Keys: []string{key}})[0]
	if seq := e.mustRead(e.store, storage.Inbox, recs[3].ID).Position.Seq; head.Seq != seq || own.Seq != seq {
		e.Errorf("the row has the seq %d, but KeyHeads returns %d, and Heads %d", seq, head.Seq, own.Seq)
	}
}

// keyHeadsOfMany has long queues between short ones, also in a subscription that the query leaves out.
func keyHeadsOfMany(e *env) {
	m := e.join(storage.Inbox)
	var recs []*storage.Record
	var subscribers, keys []string
	for n := range 600 {
		keys = append(keys, fmt.Sprint("key ", n))
	}
	for s := range 40 {
		name := fmt.Sprintf("s%02d", s)
		rows := 12
		if s == 5 || s == 9 {
			rows = 4300
		}
		for n := range rows {
			recs = append(recs, e.keyedDelivery("g", name, keys[(s+n%10*50)%len(keys)]))
		}
		if s != 9 {
			subscribers = append(subscribers, name)
		}
	}
	for part := range slices.Chunk(recs, storage.MaxPage) {
		e.accept(m, part...)
	}
	e.wantKeyHeads(recs, subscribers, []string{keys[5], keys[9], keys[39], keys[455], keys[470]})
	e.wantKeyHeads(recs, subscribers, keys)
}

func keyHeadsKeepTheBatchsOrder(e *env) {
	m := e.join(storage.Inbox)
	subscribers := []string{"c", "a", "d", "b"}
	var recs []*storage.Record
	for _, name := range subscribers {
		recs = append(recs, e.keyedDelivery("g", name, "k"), e.delivery("g", name))
	}
	e.accept(m, recs...)
	heads := e.wantKeyHeads(recs, slices.Sorted(slices.Values(subscribers)), []string{"k"})
	slices.SortFunc(heads, func(a, b storage.KeyHead) int { return cmp.Compare(a.Seq, b.Seq) })
	if !slices.EqualFunc(heads, subscribers, func(h storage.KeyHead, name string) bool { return h.Subscriber == name }) {
		e.Errorf("the rows of %q have the order %+v", subscribers, heads)
	}
}

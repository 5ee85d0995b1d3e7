package storagetest

import (
	"reflect"
	"slices"
	"strings"

	"github.com/capbus/gocap/storage"
)

func headsLoaded(e *env) {
	m, other := e.join(storage.Outbox), e.join(storage.Outbox)
	loader, ok := m.(storage.HeadLoader)
	if !ok {
		return
	}
	own, foreign := e.keyed(3, m, "a"), e.keyed(1, other, "b")
	for _, maxBytes := range []int{1, 1 << 20} {
		results, recs, err := loader.LoadHeads(e.op(), []storage.HeadQuery{{Keys: []string{"a", "b", "none"}}}, maxBytes)
		e.must(err, "load heads")
		for _, heads := range results {
			slices.SortFunc(heads, func(a, b storage.Head) int { return strings.Compare(a.Key, b.Key) })
			e.wantHeads("loaded", heads, own[0], foreign[0])
		}
		for _, rec := range recs {
			want := e.mustRow(m, own[0])
			want.Age = rec.Age
			if len(rec.Headers)+len(rec.Body) > maxBytes || !reflect.DeepEqual(rec, want) {
				e.Errorf("with at most %d bytes, LoadHeads returned %+v; Due returns %+v", maxBytes, rec, want)
			}
		}
	}
}

func headsLoadedTogether(e *env) {
	m := e.join(storage.Inbox)
	loader, ok := m.(storage.HeadLoader)
	if !ok {
		return
	}
	var byKeys, pages []storage.HeadQuery
	keys := []string{"a", "a,b", "b\x00\xff"}
	for i, queue := range [][2]string{{"g", "s"}, {"g", "NULL"}, {`h,"{\`, "s"}} {
		for _, key := range slices.Repeat(keys, 3) {
			_, err := m.Accept(e.op(), e.keyedDelivery(queue[0], queue[1], key))
			e.must(err, "accept")
		}
		byKeys = append(byKeys, storage.HeadQuery{Group: queue[0], Subscriber: queue[1], Keys: keys[i:], Depth: 20 * i})
		pages = append(pages, storage.HeadQuery{Group: queue[0], Subscriber: queue[1], After: keys[0][:i%2], Limit: i + 1})
	}
	for _, queries := range [][]storage.HeadQuery{slices.Concat(byKeys, pages), slices.Concat(pages, byKeys)} {
		results, _, err := loader.LoadHeads(e.op(), queries, 1<<20)
		e.must(err, "load heads")
		for i, got := range results {
			want := e.heads(m, queries[i])
			if len(got) == 0 || !slices.EqualFunc(got, want, func(a, b storage.Head) bool { return a.ID == b.ID }) {
				e.Errorf("for %+v, LoadHeads returned %+v; Heads returns %+v", queries[i], got, want)
			}
		}
	}
}

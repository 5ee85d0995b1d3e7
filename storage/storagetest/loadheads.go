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
		heads, recs, err := loader.LoadHeads(e.op(), storage.HeadQuery{Keys: []string{"a", "b", "none"}}, maxBytes)
		e.must(err, "load heads")
		slices.SortFunc(heads, func(a, b storage.Head) int { return strings.Compare(a.Key, b.Key) })
		e.wantHeads("loaded", heads, own[0], foreign[0])
		for _, rec := range recs {
			want := e.mustRow(m, own[0])
			want.Age = rec.Age
			if len(rec.Headers)+len(rec.Body) > maxBytes || !reflect.DeepEqual(rec, want) {
				e.Errorf("with at most %d bytes, LoadHeads returned %+v; Due returns %+v", maxBytes, rec, want)
			}
		}
	}
}

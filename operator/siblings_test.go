package operator_test

import (
	"strconv"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/internal/message/ids"
	"github.com/capbus/gocap/internal/message/wire"
	"github.com/capbus/gocap/internal/metadata"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/storage"
)

func TestWaitingMessageOfASiblingOvertakesIfAnInstanceWouldNotHoldItBack(t *testing.T) {
	t.Parallel()
	release := func(hasSiblings bool) operator.Instance {
		return operator.Instance{Version: "v1", SucceedMessageExpiredAfter: 24 * time.Hour, Subscriptions: []operator.Subscription{
			{Group: "shop", Name: "prices", Topic: "price", DefaultOrder: true, HasSiblings: hasSiblings},
			{Group: "shop", Name: "stock", Topic: "stock", DefaultOrder: true, HasSiblings: hasSiblings},
		}}
	}
	for name, c := range map[string]struct {
		haveSiblings []bool
		refused      int
	}{
		"all have siblings": {haveSiblings: []bool{true, true}},
		"one has none":      {haveSiblings: []bool{true, false}, refused: 1},
		"none has any":      {haveSiblings: []bool{false, false}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				h := newHistory(t, operator.Received)
				for i, hasSiblings := range c.haveSiblings {
					must(t, metadata.Open[operator.Instance](h.store, metadata.Instances).Put(t.Context(), strconv.Itoa(i), release(hasSiblings), 0))
				}
				key := wire.ScopedKey("k", "publisher", "")
				failed := h.add(key, failure())
				later := &storage.Record{
					ID: ids.New(), Version: "v1", Group: "shop", Subscriber: "stock", Topic: "stock", MessageID: "later", Key: key,
					Owner: h.owner.Number(), Headers: wire.EncodeHeaders(h.headers), Body: []byte("1"),
				}
				_, err := h.owner.Accept(t.Context(), later)
				must(t, err)
				_, err = h.owner.Settle(t.Context(), storage.Outcome{ID: later.ID, Kind: storage.Retry, After: time.Minute})
				must(t, err)
				want(t, "retry", 1-c.refused, c.refused)(h.Retry(t.Context(), h.box, failed.String()))
			})
		})
	}
}

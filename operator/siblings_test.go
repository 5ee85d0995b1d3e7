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

// "mail" and "prices" take one message, for which "prices" has failed. A later message in "stock" waits behind that of "mail".
func TestMessageBehindADueOneOfASiblingMayHaveBeenReadAhead(t *testing.T) {
	t.Parallel()
	for mailDueIn, refused := range map[time.Duration]int{0: 1, time.Minute: 0} {
		synctest.Test(t, func(t *testing.T) {
			h := newHistory(t, operator.Received)
			running := operator.Instance{Version: "v1", SucceedMessageExpiredAfter: 24 * time.Hour}
			for name, topic := range map[string]string{"mail": "price", "prices": "price", "stock": "stock"} {
				running.Subscriptions = append(running.Subscriptions, operator.Subscription{Group: "shop", Name: name, Topic: topic, DefaultOrder: true, HasSiblings: true})
			}
			must(t, metadata.Open[operator.Instance](h.store, metadata.Instances).Put(t.Context(), "running", running, 0))
			key := wire.ScopedKey("k", "publisher", "")
			receive := func(subscriber, topic string) storage.ID {
				rec := &storage.Record{
					ID: ids.New(), Version: "v1", Group: "shop", Subscriber: subscriber, Topic: topic, MessageID: subscriber, Key: key,
					Headers: wire.EncodeHeaders(h.headers), Body: []byte("1"),
				}
				_, err := h.owner.Accept(t.Context(), rec)
				must(t, err)
				return rec.ID
			}
			_, err := h.owner.Settle(t.Context(), storage.Outcome{ID: receive("mail", "price"), Kind: storage.Postpone, After: mailDueIn})
			must(t, err)
			failed := h.add(key, failure())
			receive("stock", "stock")
			want(t, "retry", 1-refused, refused)(h.Retry(t.Context(), h.box, failed.String()))
		})
	}
}

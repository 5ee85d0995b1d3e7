package rocketmq

import (
	"sync/atomic"
	"testing"
	"time"

	"github.com/capbus/gocap/internal/remoting"
	"github.com/capbus/gocap/transport"
)

func TestRefusedRewriteFailsOnlyNewSubscriptions(t *testing.T) {
	t.Parallel()
	const diskFull remoting.Code = 14
	var refused atomic.Int32
	tr := openMock(t, "only:1", func(_ string, request remoting.Frame) remoting.Frame {
		if request.Fields["m"] == "true" { // a batch of messages
			refused.Add(1)
			return remoting.Frame{Code: diskFull}
		}
		return remoting.Frame{Fields: remoting.Fields{"nextBeginOffset": "1", "minOffset": "0", "maxOffset": "1"}}
	})
	conn, err := tr.control.Get(t.Context(), "broker:1")
	if err != nil {
		t.Fatal(err)
	}
	q := remoting.Queue{Topic: tr.patternsTopic()}
	recorded := interest{Patterns: []string{"order.placed"}}
	patterns := &tr.group(transport.Source{Group: "g"}).patterns
	patterns.copies[q.Broker] = patternCopy{conn: conn, next: 1, recorded: recorded, written: time.Now().Add(-2 * rewriteInterval)}

	if err := patterns.syncQueue(t.Context(), conn, q, recorded); err != nil || refused.Load() != 1 {
		t.Errorf("unchanged subscriptions: got %v after %d refused writes, want nil after one", err, refused.Load())
	}
	added := interest{Patterns: []string{"order.paid"}}
	if err := patterns.syncQueue(t.Context(), conn, q, added); !remoting.Is(err, diskFull) {
		t.Errorf("a new subscription: got %v, want the broker's refusal", err)
	}
}

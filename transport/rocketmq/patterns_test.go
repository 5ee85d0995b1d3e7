package rocketmq

import (
	"sync/atomic"
	"testing"
	"testing/synctest"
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

// Unlike a master, a replica answers a deleted offset with that same offset.
func TestPatternsAreReadFromAReplicaAfterRetention(t *testing.T) {
	t.Parallel()
	pulls := 0
	tr := openMock(t, "only:1", func(_ string, request remoting.Frame) remoting.Frame {
		offset := request.Fields["queueOffset"]
		if pulls++; pulls > 10 {
			return remoting.Frame{Code: remoting.SystemError}
		}
		if offset == "5" {
			offset = "7"
		}
		return remoting.Frame{Code: remoting.PullAgain, Fields: remoting.Fields{"nextBeginOffset": offset, "minOffset": "5", "maxOffset": "7"}}
	})
	conn, err := tr.control.Get(t.Context(), "broker:1")
	if err != nil {
		t.Fatal(err)
	}
	if c, err := tr.group(transport.Source{Group: "g"}).patterns.read(t.Context(), conn, remoting.Queue{}); err != nil || c.next != 7 {
		t.Errorf("the read ended at offset %d with %v, want the end of the queue", c.next, err)
	}
}

func TestUnwantedMessagesShareAReadOfThePatterns(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var pulls atomic.Int32
		c := cluster{"only:1": {[]string{"a"}, "a:1"}}
		tr := openMock(t, "only:1", func(addr string, request remoting.Frame) remoting.Frame {
			if request.Fields["queueOffset"] == "" {
				return c.respond(addr, request)
			}
			pulls.Add(1)
			return remoting.Frame{Code: remoting.NoNewMessage, Fields: remoting.Fields{"nextBeginOffset": "0", "minOffset": "0", "maxOffset": "0"}}
		})
		src := transport.Source{Group: "g", Topics: []string{"wanted"}}
		m := &member{Transport: tr, src: src, group: tr.group(src), pulled: make(chan []*record, 1)}
		r := &reader{member: m, queue: remoting.Queue{Topic: tr.topic}}
		skip := func(offset, end int64) {
			err := r.pass(t.Context(), remoting.Pulled{Messages: []remoting.Message{{Offset: offset, Properties: "TAGS\x01other"}}, Max: end})
			records, fetchErr := m.fetch(t.Context(), 1)
			if err != nil || fetchErr != nil || !records[0].unwanted {
				t.Fatalf("the message was not skipped: %v, %v", err, fetchErr)
			}
			time.Sleep(10 * time.Millisecond)
		}
		for offset := range int64(100) {
			skip(offset, offset+1)
		}
		if n := pulls.Swap(0); n != 4 {
			t.Errorf("100 new messages in a second took %d reads, want 4", n)
		}
		for offset := range int64(100) {
			skip(100+offset, 200)
		}
		if n := pulls.Load(); n != 1 {
			t.Errorf("a backlog of 100 messages took %d reads, want 1", n)
		}
	})
}

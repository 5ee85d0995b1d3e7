package sqlqueue_test

import (
	"errors"
	"fmt"
	"maps"
	"testing"
	"time"

	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/sqlqueue"
)

// TestNoLateCommitIsPassedOver: many transactions that overlap, of random length,
// some rolled back, so that numbers become visible in another order than they were
// given out, while several receivers of two groups poll. Each message that was
// stored comes to each group, in the ordered one once and only to its one receiver,
// and none of those that were not.
func TestNoLateCommitIsPassedOver(t *testing.T) {
	t.Parallel()
	inEachSchema(t, func(t *testing.T, k kind, dsn string) {
		t.Helper()
		const senders, sends = 12, 25
		plain, ordered := source("plain", 50), source("ordered", 50)
		ordered.Ordered = true
		tr := open(t, sqlqueue.Config{DSN: dsn, MaxConns: senders})
		for _, src := range []transport.Source{plain, ordered} {
			must(t, tr.Declare(t.Context(), src))
		}
		run(t, dsn, k.dawdle)

		in := func(src transport.Source) *inbox {
			return receive(t, open(t, sqlqueue.Config{DSN: dsn, Lease: wait}), src)
		}
		got := map[string]*tally{"plain": tallyOf(in(plain), in(plain), in(plain)), "ordered": tallyOf(in(ordered), in(ordered))}
		stored, refused := tallyOf(), tallyOf()
		inParallel(senders, func(s int) {
			for i := range sends {
				msgs := messages(fmt.Sprintf("%d-%d-", s, i), "a.b", 1+(s+i)%3)
				for j, err := range tr.Send(t.Context(), msgs) {
					if err == nil {
						stored.add(msgs[j].ID)
					} else {
						refused.add(msgs[j].ID)
					}
				}
			}
		})
		gone(t, db(t, dsn))
		t.Logf("%d stored, %d rolled back", len(stored.ids), len(refused.ids))
		if min(len(stored.ids), len(refused.ids)) < senders {
			t.Error("too few of the one or the other") // 75 are expected at the least
		}
		for group, seen := range got {
			if !maps.Equal(seen.counts(), stored.ids) {
				t.Errorf("%s got %v, want %v", group, seen.counts(), stored.ids)
			}
		}
	})
}

// A message that commits after a higher sequence number was acked is still delivered,
// in an ordered group before anything that is sent later.
func TestLateCommitOfLowerSequenceIsDelivered(t *testing.T) {
	t.Parallel()
	onEach(t, func(t *testing.T, k kind) {
		t.Helper()
		dsn := k.newDatabase(t)
		tr := open(t, sqlqueue.Config{DSN: dsn, PollInterval: time.Minute, RequestTimeout: wait}) // no periodic poll helps the ordered group
		must(t, tr.Declare(t.Context(), orderedSource(1)))
		declare(t, tr, "plain")
		run(t, dsn, k.hold...)
		lock, err := db(t, dsn).Conn(t.Context())
		must(t, err)
		defer lock.Close() //nolint:errcheck // it is not used any more
		number(t, lock, "SELECT 1 FROM ("+k.lock+") AS l")

		ordered, plain := receive(t, tr, orderedSource(10)), receive(t, open(t, sqlqueue.Config{DSN: dsn}), source("plain", 10))
		late, sent := messages("slow", "a.slow", 3), make(chan []error, 1)
		go func() { sent <- tr.Send(t.Context(), late) }()
		testwait.Eventually(t, "the slow statement waits", func() bool { return number(t, lock, k.lockWaits) == 1 })
		for range 3 {
			send(t, tr, messages("quick", "a.quick", 3)...)
			ordered.ids(3)
			plain.ids(3)
		}
		number(t, lock, "SELECT 1 FROM ("+k.unlock+") AS l")
		must(t, errors.Join(<-sent...))
		next := newMessage("next", "a.quick")
		send(t, tr, next)
		ordered.inOrder(append(late, next))
		if ids := plain.ids(4); ids["slow0"]+ids["slow1"]+ids["slow2"] != 3 {
			t.Errorf("got %v", ids)
		}
	})
}

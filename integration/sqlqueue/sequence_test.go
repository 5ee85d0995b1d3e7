package sqlqueue_test

import (
	"fmt"
	"slices"
	"testing"

	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/sqlqueue"
)

func orderedSource(window int) transport.Source {
	src := source("g", window)
	src.Ordered = true
	return src
}

// inOrder acks deliveries until all messages have arrived, whole and in order. Repeats
// are allowed.
func (in *inbox) inOrder(want []*transport.Message) {
	in.tb.Helper()
	for seen := map[string]bool{}; len(seen) < len(want); {
		d := in.next()
		got, next := d.Message(), want[len(seen)]
		if !seen[got.ID] && (got.ID != next.ID || !slices.Equal(got.Body, next.Body)) {
			in.tb.Fatalf("got %s with %d bytes, want %s with %d", got.ID, len(got.Body), next.ID, len(next.Body))
		}
		seen[got.ID] = true
		_ = d.Ack() // fails if the receiver has ended
	}
}

func TestMessageSequenceSetBack(t *testing.T) {
	t.Parallel()
	dsn := postgres().newDatabase(t)
	tr := open(t, sqlqueue.Config{DSN: dsn})
	must(t, tr.Declare(t.Context(), orderedSource(1)))
	msgs := messages("m", "a.b", 12)
	for i, next := range []int{100, 101, 1} { // a backlog, a collision with it, values before it
		run(t, dsn, fmt.Sprint(`ALTER TABLE cap_queue_messages ALTER seq RESTART `, next))
		send(t, tr, msgs[3*i:3*i+3]...)
	}
	run(t, dsn, `ALTER TABLE cap_queue_messages ALTER seq RESTART`)
	for _, err := range open(t, sqlqueue.Config{DSN: withoutDDL(t, dsn)}).Send(t.Context(), msgs[9:]) {
		wantError(t, err, true, "setval")
	}
	send(t, tr, msgs[9:]...)
	receive(t, tr, orderedSource(4)).inOrder(msgs)
}

func TestReceiverSequenceSetBack(t *testing.T) {
	t.Parallel()
	inEachSchema(t, func(t *testing.T, k kind, dsn string) {
		t.Helper()
		tr, d := open(t, sqlqueue.Config{DSN: dsn}), db(t, dsn)
		must(t, tr.Declare(t.Context(), orderedSource(1)))
		msgs := messages("m", "a.b", 3)
		send(t, tr, msgs...)
		restart := "ALTER TABLE cap_queue_receivers " + k.pick("ALTER id RESTART ", "AUTO_INCREMENT = ")

		t.Log("a receiver gets the ID of an earlier one that left a claim behind")
		run(t, dsn, "UPDATE cap_queue_deliveries SET receiver = 7 WHERE seq = 1", restart+"7")
		receive(t, tr, orderedSource(4)).inOrder(msgs)

		t.Log("a new receiver does not displace the active one")
		run(t, dsn, restart+"1")
		receive(t, tr, orderedSource(4))
		testwait.Eventually(t, "it has started", func() bool { return count(t, d, "cap_queue_receivers") == 2 })
		if first := number(t, d, "SELECT min(id) FROM cap_queue_receivers"); first < 7 {
			t.Errorf("receiver %d is active", first)
		}
	})
}

// The servers report an exhausted sequence with the codes of invalid data.
func TestExhaustedSequenceCostsNoAttempt(t *testing.T) {
	t.Parallel()
	inEachSchema(t, func(t *testing.T, k kind, dsn string) {
		t.Helper()
		tr := open(t, sqlqueue.Config{DSN: dsn})
		declare(t, tr, "g")
		run(t, dsn, "ALTER TABLE cap_queue_messages "+k.pick("ALTER seq RESTART", "AUTO_INCREMENT =")+" 9223372036854775807")
		for _, err := range tr.Send(t.Context(), messages("m", "a.b", 3)) {
			wantError(t, err, true, "")
		}
	})
}

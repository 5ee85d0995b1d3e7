package sqlqueue_test

import (
	"bufio"
	"context"
	"fmt"
	"os"
	"os/exec"
	"slices"
	"testing"
	"time"

	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/sqlqueue"
)

// childDSN makes this program a consumer that answers nothing and says what it has.
const (
	childDSN     = "GOCAP_TEST_CHILD_DSN"
	childOrdered = "GOCAP_TEST_CHILD_ORDERED"
)

// lease of the crash tests: a killed consumer's messages are free after it. A live consumer
// must not lose it because the machine stalls for some seconds.
const lease = 10 * time.Second

func child(dsn string) {
	tr := sqlqueue.New(sqlqueue.Config{Driver: kindOf(dsn).driver, DSN: dsn, Lease: lease})
	src := source("g", 50)
	src.Ordered = os.Getenv(childOrdered) != ""
	err := tr.Receive(context.Background(), src, func(_ context.Context, batch []transport.Delivery) {
		for _, d := range batch {
			fmt.Println(d.Message().ID) //nolint:forbidigo // to the parent
		}
	})
	panic(err)
}

// consumer starts a child and waits until it has n messages in flight.
func consumer(t *testing.T, dsn string, ordered bool, n int) *exec.Cmd {
	t.Helper()
	self, err := os.Executable()
	must(t, err)
	cmd := exec.CommandContext(t.Context(), self) //nolint:gosec // this program
	cmd.Env = append(os.Environ(), childDSN+"="+dsn)
	if ordered {
		cmd.Env = append(cmd.Env, childOrdered+"=1")
	}
	cmd.Stderr = os.Stderr
	out, err := cmd.StdoutPipe()
	must(t, err)
	must(t, cmd.Start())
	t.Cleanup(func() { _ = cmd.Process.Kill() })
	lines := bufio.NewScanner(out)
	for range n {
		if !lines.Scan() {
			t.Fatalf("the consumer has ended: %v", lines.Err())
		}
	}
	return cmd
}

func kill(t *testing.T, cmd *exec.Cmd) {
	t.Helper()
	must(t, cmd.Process.Kill())
	_ = cmd.Wait()
}

func TestKilledConsumerIsTakenOver(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	inEachSchema(t, func(t *testing.T, _ kind, dsn string) { t.Helper(); killConsumer(t, dsn) })
}

// killConsumer returns the time from the kill until another consumer has all messages.
func killConsumer(t *testing.T, dsn string) time.Duration {
	t.Helper()
	tr := open(t, sqlqueue.Config{DSN: dsn, Lease: lease})
	declare(t, tr, "g")
	send(t, tr, messages("m", "a.b", 50)...)
	cmd := consumer(t, dsn, false, 50)
	in := receive(t, tr, source("g", 100))
	send(t, tr, messages("n", "a.b", 10)...)
	in.ids(10) // the other consumer's messages block no others
	kill(t, cmd)
	killed := time.Now()
	ids := in.ids(50)
	for _, m := range messages("m", "a.b", 50) {
		if ids[m.ID] != 1 {
			t.Errorf("message %s came %d times", m.ID, ids[m.ID])
		}
	}
	return time.Since(killed)
}

// TestKilledConsumerOfOrderedGroupIsTakenOver: the next one gets first what it had.
func TestKilledConsumerOfOrderedGroupIsTakenOver(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	inEachSchema(t, func(t *testing.T, _ kind, dsn string) {
		t.Helper()
		tr := open(t, sqlqueue.Config{DSN: dsn, Lease: lease})
		src := orderedSource(20)
		must(t, tr.Declare(t.Context(), src))
		send(t, tr, messages("m", "a.b", 80)...)
		cmd := consumer(t, dsn, true, 50)
		in := receive(t, tr, src)
		kill(t, cmd)
		for i := range 80 {
			d := in.next()
			if want := fmt.Sprint("m", i); d.Message().ID != want {
				t.Fatalf("message %s in the place of %s", d.Message().ID, want)
			}
			must(t, d.Ack())
		}
	})
}

// TestReceiverDetectsLostLease: what others may have by now is not its own any more, and it finds
// out.
func TestReceiverDetectsLostLease(t *testing.T) {
	t.Parallel()
	inEachSchema(t, func(t *testing.T, k kind, dsn string) {
		t.Helper()
		tr := open(t, sqlqueue.Config{DSN: dsn, Lease: lease})
		declare(t, tr, "g")
		in := receive(t, tr, source("g", 10))
		send(t, tr, messages("m", "a.b", 3)...)
		old := []transport.Delivery{in.next(), in.next(), in.next()}
		run(t, dsn, `UPDATE cap_queue_receivers SET lives_until = lives_until - `+k.hour)
		t.Log(in.lost())
		if err := old[0].Ack(); err == nil {
			t.Error("an ack was taken after the lease was lost")
		}
		if ids := in.ids(3); len(ids) != 3 {
			t.Errorf("got %v", ids)
		}
	})
}

// TestShortOutageKeepsDeliveriesInFlight: a lost connection takes no message in flight from its receiver.
func TestShortOutageKeepsDeliveriesInFlight(t *testing.T) {
	t.Parallel()
	inEachSchema(t, func(t *testing.T, _ kind, dsn string) {
		t.Helper()
		tr := open(t, sqlqueue.Config{DSN: dsn, MaxConns: 2}) // an answer is written by the third try
		declare(t, tr, "g")
		in := receive(t, tr, source("g", 3))
		send(t, tr, messages("m", "a.b", 3)...)
		inFlight := []transport.Delivery{in.next(), in.next(), in.next()} // the window is full: it does not poll
		cut(t, dsn)
		for _, d := range inFlight {
			must(t, d.Ack())
		}
		testwait.Eventually(t, "a message is sent", func() bool { return tr.Send(t.Context(), messages("n", "a.b", 1))[0] == nil })
		in.inOrder([]*transport.Message{newMessage("n0", "a.b")})
		in.neverLost()
	})
}

// TestDatabaseRestarts stops and kills the server under load: what was reported as
// stored arrives in each group.
func TestDatabaseRestarts(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	onEach(t, func(t *testing.T, k kind) {
		t.Helper()
		server, dsn := k.server(t)
		tr := open(t, sqlqueue.Config{DSN: dsn, Lease: lease})
		declare(t, tr, "g", "h")
		tallies := []*tally{tallyOf(receive(t, tr, source("g", 20))), tallyOf(receive(t, tr, source("h", 20)))}
		ctx, stop := context.WithCancel(t.Context())
		stored := make(chan []string)
		go func() {
			var ids []string
			for round := 0; ctx.Err() == nil; round++ {
				msgs := messages(fmt.Sprintf("m%d.", round), "a.b", 10)
				for i, err := range tr.Send(t.Context(), msgs) { //nolint:contextcheck // ctx ends the loop, not a Send
					if err == nil {
						ids = append(ids, msgs[i].ID)
					}
				}
			}
			stored <- ids
		}()
		for _, end := range []func() error{server.Stop, server.Kill} {
			for _, y := range tallies {
				y.await(t, len(y.counts())+300)
			}
			must(t, end())
			must(t, server.Start(t.Context()))
			began := time.Now()
			for _, y := range tallies {
				y.await(t, len(y.counts())+300)
			}
			t.Logf("600 messages %v after the server answered", time.Since(began))
		}
		stop()
		ids := <-stored
		for _, y := range tallies {
			dwindles(t, "all that was stored has come", func() int {
				got := y.counts()
				return len(slices.DeleteFunc(slices.Clone(ids), func(id string) bool { return got[id] > 0 }))
			})
		}
	})
}

// TestMoreGroupsThanConnections: however slow polls are, and however many, leases are
// renewed.
func TestMoreGroupsThanConnections(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	inEachSchema(t, func(t *testing.T, k kind, dsn string) {
		t.Helper()
		tr := open(t, sqlqueue.Config{DSN: dsn, MaxConns: 2, Lease: lease, RequestTimeout: wait})
		groups := []string{"a", "b", "c", "d"}
		declare(t, tr, groups...)
		send(t, tr, newMessage("1", "a.b"))
		all, had := make([]*inbox, len(groups)), make([]transport.Delivery, len(groups))
		for i, g := range groups {
			all[i] = receive(t, tr, source(g, 10))
			had[i] = all[i].next()
		}

		slow, err := db(t, dsn).Conn(t.Context())
		must(t, err)
		defer func() { must(t, slow.Close()) }()
		for _, q := range k.lockTable {
			_, err := slow.ExecContext(t.Context(), q)
			must(t, err)
		}
		time.Sleep(lease * 5 / 4) // an unrenewed lease expires
		_, err = slow.ExecContext(t.Context(), k.unlockTable)
		must(t, err)
		for i, d := range had {
			if err := d.Ack(); err != nil || len(all[i].errs) > 0 {
				t.Errorf("group %s has lost what it had: %v", groups[i], err)
			}
		}
	})
}

package sqlqueue_test

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	mydriver "github.com/go-sql-driver/mysql"

	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/sqlqueue"
)

// TestForeignTransactionDoesNotBlockDelivery: one that writes, here or in another database
// of the server, and one with an old snapshot.
func TestForeignTransactionDoesNotBlockDelivery(t *testing.T) {
	t.Parallel()
	onEach(t, func(t *testing.T, k kind) {
		t.Helper()
		dsn, other := k.newDatabase(t), k.newDatabase(t)
		tr := open(t, sqlqueue.Config{DSN: dsn})
		declare(t, tr, "g", "h")
		for _, where := range []string{dsn, other} {
			run(t, where, `CREATE TABLE foreign_one (id int)`)
			tx, err := db(t, where).BeginTx(t.Context(), nil)
			must(t, err)
			_, err = tx.ExecContext(t.Context(), `INSERT INTO foreign_one VALUES (1)`)
			must(t, err)
			defer tx.Rollback()
		}
		defer oldSnapshot(t, dsn)()
		g, h := receive(t, tr, source("g", 10)), receive(t, tr, source("h", 10))
		send(t, tr, messages("m", "a.b", 20)...)
		g.ids(20)
		h.ids(20)
		gone(t, db(t, dsn))
	})
}

// TestFullWindowBlocksNeitherSendsNorOtherGroups: while a group has all that its window takes in flight,
// sends go on, and other groups receive.
func TestFullWindowBlocksNeitherSendsNorOtherGroups(t *testing.T) {
	t.Parallel()
	onEach(t, func(t *testing.T, k kind) {
		t.Helper()
		tr := open(t, sqlqueue.Config{DSN: k.newDatabase(t)})
		declare(t, tr, "busy", "other")
		inside, release := make(chan struct{}, 1), make(chan struct{})
		ctx, stop := context.WithCancel(t.Context())
		done := make(chan error)
		go func() {
			done <- tr.Receive(ctx, source("busy", 5), func(context.Context, []transport.Delivery) {
				inside <- struct{}{}
				<-release
			})
		}()
		send(t, tr, messages("first", "a.b", 5)...)
		<-inside
		other := receive(t, tr, source("other", 100))
		for range 20 {
			send(t, tr, messages("m", "a.b", 50)...)
		}
		for range 1005 {
			must(t, other.next().Ack())
		}
		stop()
		close(release)
		must(t, <-done)
	})
}

// TestRowsAreDeletedOnceAllGroupsAck: two groups ack the same messages at once.
func TestRowsAreDeletedOnceAllGroupsAck(t *testing.T) {
	t.Parallel()
	inEachSchema(t, func(t *testing.T, _ kind, dsn string) {
		t.Helper()
		tr := open(t, sqlqueue.Config{DSN: dsn, MaxConns: 8, Lease: wait})
		declare(t, tr, "g", "h", "i")
		n := 600
		if testenv.IsFull() {
			n = 3000
		}
		send(t, tr, messages("m", "a.b", n)...)
		in := func(group string) *inbox { return receive(t, tr, source(group, 50)) }
		groups := []*tally{tallyOf(in("g"), in("g")), tallyOf(in("h"), in("h")), tallyOf(in("i"))}
		gone(t, db(t, dsn))
		for _, y := range groups {
			if repeats := y.await(t, n); repeats > 0 {
				t.Errorf("%d came twice", repeats)
			}
		}
	})
}

// TestOneConnection is enough: nothing waits for a second one while it has one.
func TestOneConnection(t *testing.T) {
	t.Parallel()
	inEachSchema(t, func(t *testing.T, _ kind, dsn string) {
		t.Helper()
		tr := open(t, sqlqueue.Config{DSN: dsn, MaxConns: 1})
		declare(t, tr, "g", "h")
		g, h := tallyOf(receive(t, tr, source("g", 7)), receive(t, tr, source("g", 7))), receive(t, tr, source("h", 7))
		inParallel(4, func(i int) { send(t, tr, messages(fmt.Sprint(i, "."), "a.b", 25)...) })
		h.ids(100)
		g.await(t, 100)
	})
}

func TestThroughPgBouncer(t *testing.T) {
	t.Parallel()
	dsn := postgres().newDatabase(t)
	bouncer := testenv.StartPgBouncer(t, dsn)
	tr := open(t, sqlqueue.Config{DSN: bouncer.DSN})
	declare(t, tr, "g", "h")
	g, h := receive(t, tr, source("g", 10)), receive(t, tr, source("h", 10))
	for range 5 {
		inParallel(3, func(i int) { send(t, tr, messages(fmt.Sprint(i, "."), "a.b", 10)...) })
		g.ids(30)
		h.ids(30)
	}
}

func TestUnsendableMessageFailsAlone(t *testing.T) {
	t.Parallel()
	inEachSchema(t, func(t *testing.T, _ kind, dsn string) {
		t.Helper()
		tr := open(t, sqlqueue.Config{DSN: dsn, MaxMessageBytes: 100})
		declare(t, tr, "g")
		bad := map[string]*transport.Message{
			"id":     newMessage("a\x00", "a.b"),
			"header": {ID: "1", Topic: "a.b", Headers: map[string]string{"k": "\xff"}},
			"key":    {ID: "1", Topic: "a.b", Headers: map[string]string{"\x00": ""}},
			"topic":  newMessage("1", "a.*"),
			"body":   {ID: "1", Topic: "a.b", Body: make([]byte, 101)},
		}
		for name, m := range bad {
			errs := tr.Send(t.Context(), []*transport.Message{newMessage("1", "a.b"), m, newMessage("2", "a.b")})
			if errs[0] != nil || errs[2] != nil {
				t.Errorf("%s: the messages beside it got %v and %v", name, errs[0], errs[2])
			}
			if !errors.Is(errs[1], transport.ErrRejected) || !errors.Is(errs[1], transport.ErrPermanent) {
				t.Errorf("%s: %v", name, errs[1])
			}
		}
		if err := tr.Receive(t.Context(), source("g", 0), nil); err == nil {
			t.Error("a window of 0 was not refused")
		}
		src := source("g", 1)
		src.Retry = &transport.BrokerRetry{}
		if err := tr.Declare(t.Context(), src); err == nil {
			t.Error("broker retry was not refused")
		}
	})
}

// A row that another program has written, with unreadable headers, blocks no receiver.
func TestRowWithUnreadableHeadersBlocksNothing(t *testing.T) {
	t.Parallel()
	inEachSchema(t, func(t *testing.T, k kind, dsn string) {
		t.Helper()
		tr := open(t, sqlqueue.Config{DSN: dsn})
		declare(t, tr, "g")
		run(t, dsn, k.foreign...)
		send(t, tr, newMessage("own", "a.b"))
		ids := receive(t, tr, source("g", 10)).ids(2)
		if ids["foreign"] != 1 || ids["own"] != 1 {
			t.Errorf("got %v", ids)
		}
	})
}

// TestPublish is the Transport as a Publisher of Watermill.
func TestPublish(t *testing.T) {
	t.Parallel()
	inEachSchema(t, func(t *testing.T, _ kind, dsn string) {
		t.Helper()
		tr := open(t, sqlqueue.Config{DSN: dsn})
		declare(t, tr, "g")
		must(t, tr.Publish("a.b"))
		m := message.NewMessage("1", []byte("body"))
		m.Metadata.Set("k", "v")
		must(t, tr.Publish("a.b", m))
		in := receive(t, tr, source("g", 10))
		d := in.next()
		if got := d.Message(); got.ID != "1" || got.Topic != "a.b" || string(got.Body) != "body" || got.Headers["k"] != "v" {
			t.Errorf("got %+v", got)
		}
		must(t, d.Ack())
		passedOn := message.NewMessage("2", nil)
		passedOn.Metadata = message.Metadata{transport.HeaderID: "1", transport.HeaderTopic: "a.b"}
		must(t, tr.Publish("a.c", passedOn))
		if got := in.next().Message(); got.Headers[transport.HeaderID] != "2" || got.Headers[transport.HeaderTopic] != "a.c" {
			t.Errorf("what was passed on has the headers %v", got.Headers)
		}
		if err := tr.Publish("unbound", m); !errors.Is(err, transport.ErrUnroutable) {
			t.Errorf("the topic has no subscription, and Publish returns %v", err)
		}
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		m.SetContext(ctx)
		wantError(t, tr.Publish("a.b", m), true, "")
	})
}

// TestOtherIsolationLevels of the session: several processes send and receive at
// once, and each message comes to each group once.
func TestOtherIsolationLevels(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	onEach(t, func(t *testing.T, k kind) {
		t.Helper()
		for _, level := range []string{"repeatable read", "serializable"} {
			t.Run(level, func(t *testing.T) {
				t.Parallel()
				const senders, each = 3, 50
				dsn := k.newSchema(t)
				if k.driver.Kind() == sqlqueue.PostgreSQL {
					dsn = with(t, dsn, "") + "&default_transaction_isolation=" + strings.ReplaceAll(level, " ", "%20")
				} else {
					dsn = changed(t, dsn, func(c *mydriver.Config) {
						c.Params = map[string]string{isolationVariable(t): "'" + strings.ReplaceAll(level, " ", "-") + "'"}
					})
				}
				var inboxes []*inbox
				for i := range 4 { // two instances of two groups
					tr := open(t, sqlqueue.Config{DSN: dsn})
					src := transport.Source{Group: fmt.Sprint("g", i/2), Topics: []string{"t"}, Window: 20}
					must(t, tr.Declare(t.Context(), src))
					inboxes = append(inboxes, receive(t, tr, src))
				}
				g, h := tallyOf(inboxes[:2]...), tallyOf(inboxes[2:]...)
				inParallel(senders, func(s int) {
					tr := open(t, sqlqueue.Config{DSN: dsn})
					for i := range each {
						send(t, tr, newMessage(fmt.Sprint(s, "-", i), "t"))
					}
				})
				repeated := g.await(t, senders*each) + h.await(t, senders*each)
				if repeated > 0 {
					t.Errorf("%d deliveries were repeated, though nothing conflicts", repeated)
				}
			})
		}
	})
}

// A locking read of MySQL has no snapshot, so a send can commit while a poll is among its rows.
func TestPollDuringACommitSkipsNoMessage(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	onEach(t, func(t *testing.T, k kind) {
		t.Helper()
		tr := open(t, sqlqueue.Config{DSN: k.newSchema(t), PollInterval: time.Millisecond})
		declare(t, tr, "g")
		g := receive(t, tr, source("g", 500))
		for round := range 100 {
			msgs := messages(fmt.Sprint(round, "-"), "a.b", 300)
			send(t, tr, msgs...)
			for _, want := range msgs {
				d := g.next()
				if d.Message().ID != want.ID {
					t.Fatalf("got message %s before %s", d.Message().ID, want.ID)
				}
				must(t, d.Ack())
			}
		}
	})
}

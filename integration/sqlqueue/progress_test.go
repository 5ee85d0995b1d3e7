package sqlqueue_test

import (
	"bytes"
	"context"
	"fmt"
	"io"
	"net"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/sqlqueue"
)

// The server aborts a result that the client does not read in time.
func TestStatementTimeoutInTheMiddleOfAResult(t *testing.T) {
	t.Parallel()
	inEachSchema(t, func(t *testing.T, k kind, dsn string) {
		t.Helper()
		sender := open(t, sqlqueue.Config{DSN: dsn})
		must(t, sender.Declare(t.Context(), orderedSource(1)))
		msgs := messages("m", "a.b", 100)
		for _, m := range msgs {
			m.Body = bytes.Repeat([]byte("x"), 100_000)
		}
		send(t, sender, msgs...)
		slow := through(t, dsn, func(addr string) string { return stallingProxy(t, addr, 200_000, 1500*time.Millisecond) })
		switch {
		case k.driver.Kind() == sqlqueue.PostgreSQL:
			slow = with(t, slow, "", "statement_timeout=1000")
		case isMariaDB(t):
			slow += "?max_statement_time=1"
		default:
			slow += "?max_execution_time=1000"
		}
		in := receive(t, open(t, sqlqueue.Config{DSN: slow}), orderedSource(256))
		in.inOrder(msgs)
		gone(t, db(t, dsn))
		if len(in.errs) > 0 {
			t.Log(in.lost())
		}
	})
}

// A row that is missing because an operator deleted the message is no truncated result.
func TestDeletedMessageBlocksNothing(t *testing.T) {
	t.Parallel()
	inEachSchema(t, func(t *testing.T, _ kind, dsn string) {
		t.Helper()
		tr, msgs := open(t, sqlqueue.Config{DSN: dsn}), messages("m", "a.b", 3)
		declare(t, tr, "g")
		send(t, tr, msgs...)
		run(t, dsn, "DELETE FROM cap_queue_messages WHERE seq = 1")
		receive(t, tr, orderedSource(10)).inOrder(msgs[1:])
	})
}

func TestSelectLimitHidesNoGroup(t *testing.T) {
	t.Parallel()
	dsn := mariaDB().newDatabase(t)
	tr := open(t, sqlqueue.Config{DSN: dsn + "?sql_select_limit=10"})
	for i := range 12 {
		declare(t, tr, fmt.Sprint("g", i))
	}
	send(t, tr, newMessage("1", "a.b"))
	if n := count(t, db(t, dsn), "cap_queue_deliveries"); n != 12 {
		t.Errorf("%d of 12 groups got the message", n)
	}
}

// The driver of this pool escapes parameters and does not know the server's packet limit.
func TestLargeMessagesOnAGivenMariaDBPool(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	tr := open(t, sqlqueue.Config{
		Driver: mariaDB().driver, DB: db(t, mariaDB().newDatabase(t)+"?interpolateParams=true"), RequestTimeout: wait,
	})
	declare(t, tr, "g")
	msgs := messages("m", "a.b", 9)
	msgs[1].Body = make([]byte, 10<<20)
	for _, m := range msgs[3:] {
		m.Headers["large"] = strings.Repeat("x", 3<<20)
	}
	send(t, tr, msgs...)
	receive(t, tr, orderedSource(10)).inOrder(msgs)
}

func TestReceiveWithoutProgressFails(t *testing.T) {
	t.Parallel()
	inEachSchema(t, func(t *testing.T, k kind, dsn string) {
		t.Helper()
		tr := open(t, sqlqueue.Config{DSN: dsn})
		declare(t, tr, "g")
		send(t, tr, newMessage("1", "a.b"))
		run(t, dsn, k.pick(`CREATE FUNCTION fail() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN RAISE 'no %', TG_OP; END $$`, "DO 0"))
		for _, op := range []string{"DELETE", "UPDATE"} { // acks, then polls
			run(t, dsn, "CREATE TRIGGER no_"+op+" BEFORE "+op+" ON cap_queue_deliveries FOR EACH ROW "+
				k.pick("EXECUTE FUNCTION fail()", "SIGNAL SQLSTATE '45000' SET MESSAGE_TEXT = 'no "+op+"'"))
			ctx, cancel := context.WithTimeout(t.Context(), wait)
			wantError(t, tr.Receive(ctx, source("g", 1), func(_ context.Context, batch []transport.Delivery) { _ = batch[0].Ack() }), true, "no "+op)
			cancel()
		}
	})
}

func TestSilentDatabaseDelaysNoShutdown(t *testing.T) {
	t.Parallel()
	onEach(t, func(t *testing.T, k kind) {
		t.Helper()
		for _, pool := range []string{"own", "given"} {
			t.Run(pool, func(t *testing.T) {
				t.Parallel()
				shutDownWhileSilent(t, k, pool == "given")
			})
		}
	})
}

// shutDownWhileSilent ends calls that only their context or Close can end, because no
// timeout elapses during the test. It returns how long each took to end.
func shutDownWhileSilent(t *testing.T, k kind, given bool) map[string]time.Duration {
	t.Helper()
	hole, dsn := throughHole(t, k.newSchema(t))
	defer hole.Open()
	cfg := sqlqueue.Config{DSN: dsn, MaxConns: 10}
	if given {
		cfg = sqlqueue.Config{Driver: k.driver, DB: db(t, dsn)}
	}
	cfg.RequestTimeout, cfg.Lease = time.Hour, time.Hour
	tr := open(t, cfg)
	took := map[string]time.Duration{}
	measure := func(name string, f func()) {
		began := time.Now()
		f()
		took[name] = time.Since(began)
	}
	declare(t, tr, "g", "h")
	send(t, tr, newMessage("1", "a.b"))

	ctx, cancel := context.WithCancel(t.Context())
	silent, declared := hole.ForgetAt(k.pick(k.commit, "\x03COMMIT")), make(chan error)
	go func() { declared <- tr.Declare(ctx, source("i", 1)) }()
	testwait.Receive(t, "COMMIT", silent)
	cancel()
	measure("Declare during its commit", func() { wantError(t, testwait.Receive(t, "the end of Declare", declared), true, "") })
	hole.Open()

	g, h := receive(t, tr, source("g", 10)), receive(t, tr, source("h", 10))
	inFlight := g.next()
	h.next()
	hole.Swallow()
	must(t, inFlight.Ack())
	for name, call := range map[string]func(context.Context) error{
		"Check":   tr.Check,
		"Declare": func(ctx context.Context) error { return tr.Declare(ctx, source("j", 1)) },
		"Send":    func(ctx context.Context) error { return tr.Send(ctx, messages("m", "a.b", 1))[0] },
	} {
		ctx, cancel := context.WithTimeout(t.Context(), 50*time.Millisecond)
		measure(name, func() { wantError(t, testwait.Call(t, name, func() error { return call(ctx) }), true, "") })
		cancel()
	}
	sent := make(chan error)
	go func() { sent <- tr.Send(t.Context(), messages("m", "a.b", 1))[0] }()
	measure("Receive", g.end)
	measure("Close", func() {
		must(t, testwait.Call(t, "Close", tr.Close))
		wantError(t, testwait.Receive(t, "the end of Send", sent), true, "")
		wantError(t, h.lost(), true, "")
	})
	return took
}

// stallingProxy forwards connections to addr and returns its own address. The first
// connection that has read so many bytes from the server pauses once.
func stallingProxy(t *testing.T, addr string, after int64, pause time.Duration) string {
	t.Helper()
	l, err := (&net.ListenConfig{}).Listen(t.Context(), "tcp", "127.0.0.1:0")
	must(t, err)
	var all sync.WaitGroup
	stall := sync.OnceFunc(func() { time.Sleep(pause) })
	forward := func(client net.Conn) {
		defer func() { _ = client.Close() }()
		server, err := (&net.Dialer{}).DialContext(context.WithoutCancel(t.Context()), "tcp", addr)
		if err != nil {
			return
		}
		_ = server.(*net.TCPConn).SetReadBuffer(256 << 10) // or the kernel may buffer the whole result
		all.Go(func() {
			_, _ = io.Copy(server, client)
			_ = server.Close()
		})
		if _, err := io.CopyN(client, server, after); err == nil {
			stall()
			_, _ = io.Copy(client, server)
		}
	}
	all.Go(func() {
		for client, err := l.Accept(); err == nil; client, err = l.Accept() {
			all.Go(func() { forward(client) })
		}
	})
	t.Cleanup(func() {
		_ = l.Close()
		all.Wait()
	})
	return l.Addr().String()
}

package sqlqueue_test

import (
	"context"
	"fmt"
	"testing"
	"time"

	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/transport/sqlqueue"
)

// TestCallsToHangingDatabaseTimeOut: every wait ends, with an error that says so.
func TestCallsToHangingDatabaseTimeOut(t *testing.T) {
	t.Parallel()
	inEachSchema(t, func(t *testing.T, _ kind, direct string) {
		t.Helper()
		const limit = time.Second
		h, dsn := throughHole(t, direct)
		tr := open(t, sqlqueue.Config{DSN: dsn, RequestTimeout: limit, Lease: lease})
		// Making the tables, and a send, may take longer than the limit.
		sender := open(t, sqlqueue.Config{DSN: direct})
		declare(t, sender, "g")
		in := receive(t, tr, source("g", 10))
		send(t, sender, messages("m", "a.b", 10)...)
		in.ids(10)

		h.Swallow()
		for name, call := range map[string]func() error{
			"Send":    func() error { return tr.Send(t.Context(), messages("n", "a.b", 1))[0] },
			"Check":   func() error { return tr.Check(t.Context()) },
			"Declare": func() error { return tr.Declare(t.Context(), source("new", 1)) },
		} {
			wantError(t, testwait.Call(t, name, call), true, "")
		}
		wantError(t, in.lost(), true, "")
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		wantError(t, tr.Send(ctx, messages("n", "a.b", 1))[0], true, "")

		h.Open()
		testwait.Eventually(t, "a message is sent", func() bool { return tr.Send(t.Context(), messages("p", "a.b", 1))[0] == nil })
		in.next()
		must(t, tr.Close())
		wantError(t, tr.Check(t.Context()), true, "")
	})
}

// throughHole returns a way to a database that can swallow everything.
func throughHole(t *testing.T, dsn string) (h *testenv.Hole, way string) {
	t.Helper()
	way = through(t, dsn, func(addr string) string {
		h = testenv.NewHole(t, addr)
		return h.Addr
	})
	return h, way
}

// TestNoAnswerToACommit: a receiver whose database says nothing more to the COMMIT
// of a poll ends, and so do the others that wait for one.
func TestNoAnswerToACommit(t *testing.T) {
	t.Parallel()
	onEach(t, testNoAnswerToACommit)
}

func testNoAnswerToACommit(t *testing.T, k kind) {
	t.Helper()
	const limit = time.Second
	direct := k.newDatabase(t)
	h, dsn := throughHole(t, direct)
	sender := open(t, sqlqueue.Config{DSN: direct})
	declare(t, sender, "g")
	tr := open(t, sqlqueue.Config{DSN: dsn, RequestTimeout: limit, Lease: lease})
	in := receive(t, tr, source("g", 10))
	send(t, sender, messages("m", "a.b", 1)...)
	in.next()

	fell := h.ForgetAt(k.commit)
	send(t, sender, messages("n", "a.b", 1)...)
	testwait.Receive(t, "COMMIT", fell)
	wantError(t, in.lost(), true, "")
}

func TestUnavailableDatabaseDelaysStart(t *testing.T) {
	t.Parallel()
	onEach(t, func(t *testing.T, k kind) {
		t.Helper()
		tr := open(t, sqlqueue.Config{DSN: through(t, inDatabase(t, k.serverDSN(t), "none"), func(string) string { return fmt.Sprint("127.0.0.1:", testenv.FreePort(t)) }), RequestTimeout: time.Second})
		wantError(t, tr.Send(t.Context(), messages("n", "a.b", 1))[0], true, "")
		wantError(t, tr.Check(t.Context()), true, "")
		wantError(t, tr.Declare(t.Context(), source("g", 1)), true, "")
		wantError(t, tr.Receive(t.Context(), source("g", 1), nil), true, "")
	})
}

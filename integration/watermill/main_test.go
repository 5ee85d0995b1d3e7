package watermill

import (
	"context"
	"database/sql"
	"fmt"
	"sync/atomic"
	"testing"

	"github.com/capbus/gocap/internal/message/ids"
	"github.com/capbus/gocap/internal/testkit/leaktest"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/transporttest"
	"github.com/capbus/gocap/transport/wmadapter"
)

// wait bounds every wait of a test for one event.
const wait = testwait.Timeout

func TestMain(m *testing.M) { leaktest.Main(m, amqpSockets.close) }

// unit is a short name that is unique.
func unit() string {
	id := ids.New()
	return fmt.Sprintf("%x", id[10:])
}

// keepsLog checks that a set-up with KeepsLog delivers what was sent before its first subscriber.
func keepsLog(t *testing.T, cfg wmadapter.Config) {
	t.Helper()
	tr := start(t, cfg)
	ctx, cancel := context.WithTimeout(t.Context(), wait)
	defer cancel()
	check(t, tr.Send(ctx, []*transport.Message{{ID: unit(), Topic: "early", Body: []byte("{}")}})[0])
	var received atomic.Bool
	check(t, tr.Receive(ctx, transport.Source{Group: "late", Topics: []string{"early"}, Window: 1}, func(_ context.Context, batch []transport.Delivery) {
		received.Store(true)
		check(t, batch[0].Ack())
		cancel()
	}))
	if !received.Load() {
		t.Error("the message is lost")
	}
}

// suite runs the conformance suite.
func suite(t *testing.T, open func(tb testing.TB) wmadapter.Config, serial bool) {
	t.Helper()
	transporttest.Suite{Wait: wait, Serial: serial, Open: func(t *testing.T) transport.Transport {
		t.Helper()
		return start(t, open(t))
	}}.Run(t)
}

func bench(b *testing.B, open func(tb testing.TB) wmadapter.Config) {
	b.Helper()
	transporttest.Bench(b, func(b *testing.B) transport.Transport {
		b.Helper()
		return start(b, open(b))
	})
}

// start returns the transport and closes it with the test.
func start(tb testing.TB, cfg wmadapter.Config) *wmadapter.Transport {
	tb.Helper()
	tr := wmadapter.New(cfg)
	check(tb, tr.Validate())
	tb.Cleanup(func() {
		if err := tr.Close(); err != nil {
			tb.Errorf("close: %v", err)
		}
	})
	return tr
}

func check(tb testing.TB, err error) {
	tb.Helper()
	if err != nil {
		tb.Fatal(err)
	}
}

// pool is a database of a server of the test's own.
func pool(tb testing.TB, driver, dsn string) *sql.DB {
	tb.Helper()
	db, err := sql.Open(driver, dsn)
	check(tb, err)
	// A message in flight holds a connection.
	db.SetMaxOpenConns(400)
	db.SetMaxIdleConns(50)
	tb.Cleanup(func() { check(tb, db.Close()) })
	return db
}

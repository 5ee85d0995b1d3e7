package tx

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"sync"
	"testing"
	"time"

	"gorm.io/gorm"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testenv"
	"github.com/capbus/gocap/internal/testwait"
	"github.com/capbus/gocap/storage"
)

// timeUntil returns how long cond takes to hold. After limit it wakes the bus, so that
// the caller can measure again.
func timeUntil(tb testing.TB, bus *cap.Bus, what string, limit time.Duration, cond func() bool) time.Duration {
	tb.Helper()
	since := time.Now()
	testwait.Eventually(tb, what, func() bool {
		if time.Since(since) > limit {
			bus.Wake()
		}
		return cond()
	})
	return time.Since(since)
}

// eachSite runs a test on a site of its own on each of the databases.
func eachSite(t *testing.T, all []database, f func(t *testing.T, s *site)) {
	t.Helper()
	for _, db := range all {
		t.Run(db.name, func(t *testing.T) {
			t.Parallel()
			s := db.make(t)
			s.exec(t, "CREATE TABLE effects (id VARCHAR(40))")
			f(t, s)
		})
	}
}

// The table of transactions: on each database, in each form that a transaction
// has in the libraries (flavour), each way to end it (txWay). A row of the
// application's own is written with each message; where one is, the other must
// be, and a running bus delivers just those messages, long before its poll.

// txWay is a way to end a transaction.
type txWay struct {
	name string
	on   func(s *site, f *flavour) bool // nil: everywhere
	run  func(c *txCase)
}

// txCase is one run of a way.
type txCase struct {
	testing.TB

	s     *site
	f     *flavour
	id    string
	w     txWay
	n     int             // unlike that of any other case of the database
	want  map[string]bool // by part: whether it is stored
	over  time.Time
	parts []string // published, or tried to
}

// promptly bounds the time from the end of a transaction to the handler, on a
// machine with much else to do: much less than a poll.
const promptly = 3 * time.Second

// TestTransactions is the table.
func TestTransactions(t *testing.T) {
	t.Parallel()
	testenv.Slow(t)
	eachSite(t, databases(), func(t *testing.T, s *site) {
		t.Helper()
		s.serve(t)
		for i, f := range s.flavours(t) {
			t.Run(f.name, func(t *testing.T) {
				t.Parallel()
				runWays(t, s, f, i)
			})
		}
	})
}

func runWays(t *testing.T, s *site, f *flavour, at int) {
	t.Helper()
	var cases []*txCase
	for i, w := range txWays() {
		if w.on != nil && !w.on(s, f) {
			continue
		}
		t.Run(w.name, func(t *testing.T) { // in turn: a flavour may have one connection
			c := &txCase{TB: t, s: s, f: f, w: w, id: fmt.Sprintf("%d-%d", at, i), n: 1000*at + 10*i}
			c.run()
			cases = append(cases, c)
			if t.Failed() {
				t.FailNow()
			}
		})
	}
	for _, c := range cases {
		c.TB = t
		harness.WithinLimit(t, c.w.name+", slowest delivery", promptly, func() time.Duration {
			took := c.delivered()
			if took > promptly {
				c.id, c.n, c.parts = c.id+"again", c.n+2, nil
				c.run()
			}
			return took
		})
	}
	t.Logf("%s: %d ways, slowest delivery %s", f.name, len(cases), s.slowest(cases))
}

func (c *txCase) run() {
	c.Helper()
	c.want = map[string]bool{}
	c.w.run(c)
	c.over = time.Now()
	c.rows()
}

func (c *txCase) topic(part string) string { return "order." + c.id + part }

// order writes the application's own row.
func (c *txCase) order(ctx context.Context, h appTx, part string) error {
	return h.exec(ctx, "INSERT INTO orders VALUES ('"+c.id+part+"')")
}

func (c *txCase) publish(ctx context.Context, h appTx, part string) error {
	c.parts = append(c.parts, part)
	return c.s.bus.Publish(ctx, h.tx, c.topic(part), harness.Order{ID: c.id + part})
}

// write is what an application does in a transaction: its own row and the
// message.
func (c *txCase) write(h appTx, part string) error {
	if err := c.order(c.Context(), h, part); err != nil {
		c.parts = append(c.parts, part)
		return err
	}
	return c.publish(c.Context(), h, part)
}

// wrote is write where it must succeed.
func (c *txCase) wrote(h appTx, part string) {
	c.Helper()
	harness.Must(c, c.write(h, part))
}

func (c *txCase) begin(ctx context.Context) appTx {
	c.Helper()
	h, err := c.f.begin(ctx)
	harness.Must(c, err)
	return h
}

func (c *txCase) stores(parts ...string) { c.expect(true, parts) }
func (c *txCase) loses(parts ...string)  { c.expect(false, parts) }

func (c *txCase) expect(stored bool, parts []string) {
	for _, p := range parts {
		c.want[p] = stored
	}
}

// refused publishes once more, in a transaction that has ended: the error says
// so, and nothing is stored.
func (c *txCase) refused(h appTx, part string) {
	c.Helper()
	c.loses(part)
	if err := c.publish(c.Context(), h, part); !errors.Is(err, storage.ErrTxDone) {
		c.Errorf("a publish in what has ended: %v, want ErrTxDone", err)
	}
}

func (c *txCase) fails(err error, what string) {
	c.Helper()
	if err == nil {
		c.Errorf("%s: no error", what)
	}
}

// rows compares what is in the tables with what must be.
func (c *txCase) rows() {
	c.Helper()
	for _, part := range c.parts {
		want, said := c.want[part]
		if !said {
			c.Errorf("%q: the way does not say what becomes of it", part)
		}
		orders, published := c.s.count("orders", "id", c.id+part), c.s.count("cap_published", "name", c.topic(part))
		if (orders > 0) != want || published != orders {
			c.Errorf("%q: %d orders and %d messages; stored should be %t", part, orders, published, want)
		}
	}
}

// delivered waits for the messages that must be handled, and looks for others. It
// returns how long they took at most.
func (c *txCase) delivered() (most time.Duration) {
	c.Helper()
	for _, part := range c.parts {
		if c.want[part] {
			timeUntil(c, c.s.bus, c.topic(part)+" is handled", promptly, func() bool { return len(c.s.handled.of(c.topic(part))) > 0 })
		}
		at := c.s.handled.of(c.topic(part))
		switch {
		case !c.want[part] && len(at) > 0:
			c.Errorf("%s: a message of what was rolled back was handled", c.topic(part))
		case len(at) > 1:
			c.Errorf("%s: handled %d times", c.topic(part), len(at))
		case len(at) == 1:
			most = max(most, at[0].Sub(c.over))
		}
	}
	return most
}

// arrivals notes when handlers got what.
type arrivals struct {
	mu sync.Mutex
	at map[string][]time.Time
}

func (a *arrivals) add(topic string) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.at == nil {
		a.at = map[string][]time.Time{}
	}
	a.at[topic] = append(a.at[topic], time.Now())
}

func (a *arrivals) of(topic string) []time.Time {
	a.mu.Lock()
	defer a.mu.Unlock()
	return a.at[topic]
}

func (s *site) slowest(cases []*txCase) (most time.Duration) {
	for _, c := range cases {
		for _, part := range c.parts {
			for _, at := range s.handled.of(c.topic(part)) {
				most = max(most, at.Sub(c.over))
			}
		}
	}
	return most.Round(time.Millisecond)
}

// count reads beside all transactions.
func (s *site) count(table, column, value string) int {
	return harness.Int(s.tb, s.store.DB().Session(&gorm.Session{NewDB: true}),
		"SELECT count(*) FROM "+table+" WHERE "+column+" = '"+strings.ReplaceAll(value, "'", "''")+"'")
}

package tx

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"gorm.io/gorm"

	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/storage"
)

// The relay fetches a transaction's rows for one second after its commit has begun, and
// leaves a slower commit to the next poll. slowCommit is the duration from which a test
// allows for that.
const slowCommit = 500 * time.Millisecond

// wakeIfSlow replaces the next poll, if a commit that began after since was slow. The
// commit must have ended.
func (s *site) wakeIfSlow(since time.Time) {
	if time.Since(since) > slowCommit {
		s.bus.Wake()
	}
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
// be, and a running bus delivers just those messages, without a poll.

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
	parts []string        // published, or tried to

	published map[string]time.Time // by part
}

// TestTransactions is the table.
func TestTransactions(t *testing.T) {
	t.Parallel()
	testenv.Slow(t)
	eachSite(t, databases(), func(t *testing.T, s *site) {
		t.Helper()
		s.serve(t)
		flavours := s.flavours(t)
		cases := make([][]*txCase, len(flavours))
		t.Cleanup(func() { // after all subtests, because a poll would hide a missed commit
			s.bus.Wake()
			for _, c := range slices.Concat(cases...) {
				c.TB = t
				c.delivered()
			}
		})
		for i, f := range flavours {
			t.Run(f.name, func(t *testing.T) {
				t.Parallel()
				cases[i] = runWays(t, s, f, i)
			})
		}
	})
}

func runWays(t *testing.T, s *site, f *flavour, at int) (cases []*txCase) {
	t.Helper()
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
	return cases
}

func (c *txCase) run() {
	c.Helper()
	c.want, c.published = map[string]bool{}, map[string]time.Time{}
	c.w.run(c)
	c.rows()
	ended := time.Now()
	for _, part := range c.parts {
		if !c.want[part] {
			continue
		}
		if ended.Sub(c.published[part]) > slowCommit {
			c.Logf("%s may wait for a poll, because its commit was slow", c.topic(part))
			continue
		}
		c.awaitHandled(part)
	}
}

func (c *txCase) awaitHandled(part string) {
	c.Helper()
	testwait.Eventually(c, c.topic(part)+" is handled", func() bool { return len(c.s.handled.of(c.topic(part))) > 0 })
}

func (c *txCase) topic(part string) string { return "order." + c.id + part }

// order writes the application's own row.
func (c *txCase) order(ctx context.Context, h appTx, part string) error {
	return h.exec(ctx, "INSERT INTO orders VALUES ('"+c.id+part+"')")
}

func (c *txCase) publish(ctx context.Context, h appTx, part string) error {
	c.parts = append(c.parts, part)
	c.published[part] = time.Now()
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
		want, specified := c.want[part]
		if !specified {
			c.Errorf("%q: the way does not say what becomes of it", part)
		}
		orders, published := c.s.count("orders", "id", c.id+part), c.s.count("cap_published", "name", c.topic(part))
		if (orders > 0) != want || published != orders {
			c.Errorf("%q: %d orders and %d messages; stored should be %t", part, orders, published, want)
		}
	}
}

// delivered waits for the messages that must be handled, and checks that no others are.
func (c *txCase) delivered() {
	c.Helper()
	for _, part := range c.parts {
		if c.want[part] {
			c.awaitHandled(part)
		}
		at := c.s.handled.of(c.topic(part))
		switch {
		case !c.want[part] && len(at) > 0:
			c.Errorf("%s: a message of what was rolled back was handled", c.topic(part))
		case len(at) > 1:
			c.Errorf("%s: handled %d times", c.topic(part), len(at))
		}
	}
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

// count reads beside all transactions.
func (s *site) count(table, column, value string) int {
	return harness.Int(s.tb, s.store.DB().Session(&gorm.Session{NewDB: true}),
		"SELECT count(*) FROM "+table+" WHERE "+column+" = '"+strings.ReplaceAll(value, "'", "''")+"'")
}

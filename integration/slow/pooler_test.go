package slow

import (
	"context"
	"net/url"
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport/memqueue"
)

// pooled is a database behind a PgBouncer with four connections.
type pooled struct {
	direct *gormstore.Store
	dsn    string // of the pooler
	broker *memqueue.Queue
}

func newPooled(t *testing.T) *pooled {
	t.Helper()
	testenv.Full(t)
	dsn := harness.NewPostgres(t)
	p := &pooled{direct: openPostgres(t, dsn), broker: memqueue.New(memqueue.Config{})}
	harness.Must(t, p.direct.DB().Exec("CREATE TABLE effects (id text)").Error)
	bouncer := testenv.StartPgBouncer(t, dsn, "default_pool_size=4")
	p.dsn = harness.WithSetting(t, withHost(t, dsn, bouncer.Addr), "default_query_exec_mode", "exec")
	return p
}

// start starts an instance whose handler writes, and then keeps its transaction during work.
func (p *pooled) start(t *testing.T, open opener, lease time.Duration, work func(context.Context), opts ...subscribe.Option) *cap.Bus {
	t.Helper()
	store := open(t, p.dsn)
	db := store.ContextDB()
	handler := func(ctx context.Context, id string) error {
		if err := db.WithContext(ctx).Exec("INSERT INTO effects VALUES (?)", id).Error; err != nil {
			return err
		}
		work(ctx)
		return ctx.Err()
	}
	return harness.StartBus(t, store, p.broker, harness.WithSubscriptions(harness.Subscribe("job", handler, opts...)), func(o *cap.Options) { o.FallbackWindow = lease })
}

func (p *pooled) send(t *testing.T, n int) (ids []string) {
	t.Helper()
	sender := harness.Start(t, harness.MemoryBus(t, p.broker))
	for i := range n {
		ids = append(ids, strconv.Itoa(i))
		harness.Must(t, sender.Publish(t.Context(), cap.NoTx, "job", ids[i]))
	}
	return ids
}

func (p *pooled) wantEffects(t *testing.T, ids []string) {
	t.Helper()
	db := p.direct.DB()
	finished := func() int {
		return harness.Int(t, db, "SELECT count(*) FROM cap_received WHERE expires_at IS NOT NULL")
	}
	testwait.WhileProgressing(t, "all messages are finished", finished, func() bool { return finished() == len(ids) })
	harness.SameElements(t, harness.Strings(t, db, "SELECT id FROM effects"), ids)
	if n := harness.Int(t, db, "SELECT sum(retries) FROM cap_received"); n > 0 {
		t.Errorf("%d failed attempts were counted", n)
	}
}

func sleep(ctx context.Context, d time.Duration) {
	select {
	case <-time.After(d):
	case <-ctx.Done():
	}
}

func TestTransactionsLongerThanTheLeaseFinishBehindAFullPooler(t *testing.T) {
	t.Parallel()
	eachStore(t, func(t *testing.T, open opener) {
		t.Helper()
		p := newPooled(t)
		lease := time.Duration(harness.EnvInt(t, "GOCAP_POOLER_LEASE_SECONDS", 3)) * time.Second
		work := func(ctx context.Context) { sleep(ctx, lease*4/3) }
		first := p.start(t, open, lease, work, subscribe.Concurrency(4))
		second := p.start(t, open, lease, work, subscribe.Concurrency(4))
		p.wantEffects(t, p.send(t, 8))
		testwait.Eventually(t, "a warning names the pooler's size", func() bool {
			return harness.Mentions(append(first.Health(t.Context()).Notes, second.Health(t.Context()).Notes...), "lifts that limit step by step in about")
		})
	})
}

// The handler asks for its transaction while the pool is taken, until the wait has timed out twice.
func TestWaitingForAConnectionIsNoAttempt(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	const conns = 3 // which leaves one for inbox transactions, as SQLite has
	store := harness.OpenStore(t, "postgres", harness.NewPostgres(t), conns)
	pool, err := store.DB().DB()
	harness.Must(t, err)
	var calls atomic.Int64
	attempts := make(chan int, 1)
	handler := func(ctx context.Context, _ string) error {
		if calls.Add(1) <= 2 {
			for range conns {
				conn, err := pool.Conn(ctx)
				if err != nil {
					return err
				}
				defer conn.Close() //nolint:errcheck // it only gives the connection back
			}
		}
		if _, err := cap.TxFromContext(ctx); err != nil {
			return err
		}
		info, _ := cap.InfoFromContext(ctx)
		attempts <- info.Attempt
		return nil
	}
	bus := harness.StartBus(t, store, memqueue.New(memqueue.Config{}), harness.WithSubscriptions(harness.Subscribe("job", handler)), withoutHeartbeats)
	harness.Must(t, bus.Publish(t.Context(), cap.NoTx, "job", "1"))
	if attempt := testwait.Receive(t, "the handler gets its transaction", attempts); attempt != 1 {
		t.Errorf("it has got the transaction in attempt %d, want 1", attempt)
	}
}

func TestManyWorkersBehindAFullPoolerFailNoMessage(t *testing.T) {
	t.Parallel()
	p := newPooled(t)
	lease := time.Duration(harness.EnvInt(t, "GOCAP_POOLER_LEASE_SECONDS", 3)) * time.Second
	for range 2 {
		p.start(t, openPostgres, lease, func(ctx context.Context) { sleep(ctx, lease/5) }, subscribe.Concurrency(16), subscribe.FailedRetryCount(1))
	}
	p.wantEffects(t, p.send(t, 80))
}

func withHost(t *testing.T, dsn, host string) string {
	t.Helper()
	u, err := url.Parse(dsn)
	harness.Must(t, err)
	u.Host = host
	return u.String()
}

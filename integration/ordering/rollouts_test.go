package ordering

import (
	"context"
	"encoding/json"
	"fmt"
	"math/rand/v2"
	"net/url"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	mysqldriver "github.com/go-sql-driver/mysql"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/message/ids"
	"github.com/capbus/gocap/internal/message/wire"
	"github.com/capbus/gocap/internal/metadata"
	"github.com/capbus/gocap/internal/metadata/groupdef"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/transport/memqueue"
)

func TestRandomRolloutsOnPostgresWithRabbitMQ(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	rabbit := harness.NewRabbit(t)
	newRollouts(t, releaseConfig{Kind: "postgres", Broker: rabbit.URL, Version: rabbit.Version}).run()
}

func TestRandomRolloutsOnMariaDBWithMemqueue(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	newRollouts(t, releaseConfig{Kind: "mariadb", Version: "v1"}).run()
}

// rollouts replaces the processes of a service with those of other releases, while messages are published.
type rollouts struct {
	t       *testing.T
	cfg     releaseConfig
	random  *rand.Rand
	store   *gormstore.Store
	outbox  *cap.Bus // never started, so the processes send its messages
	running []*process
	// broker is the network to RabbitMQ. The processes share it, because they must all use one address.
	broker network

	mu   sync.Mutex
	sent []entry
}

type process struct {
	*harness.Child

	release int
	id      string   // of its report
	network *network // to the database
}

func newRollouts(t *testing.T, cfg releaseConfig) *rollouts {
	t.Helper()
	seed := harness.EnvInt(t, "GOCAP_ORDER_SEED", time.Now().UnixNano())
	t.Logf("GOCAP_ORDER_SEED=%d", seed)
	cfg.DSN = harness.NewDSN(t, cfg.Kind)
	r := &rollouts{t: t, cfg: cfg, store: harness.OpenStore(t, cfg.Kind, cfg.DSN, 4)}
	r.random = rand.New(rand.NewPCG(uint64(seed), 0)) //nolint:gosec // the seed repeats the steps
	if cfg.Broker != "" {
		r.cfg.Broker = r.through(&r.broker, cfg.Broker)
	}
	r.outbox = harness.NewBus(t, r.store, memqueue.New(memqueue.Config{}), func(o *cap.Options) { o.Version = cfg.Version })
	harness.Must(t, r.outbox.Migrate(t.Context()))
	harness.Must(t, r.store.DB().AutoMigrate(&entry{}))
	return r
}

func (r *rollouts) run() {
	r.start(r.random.IntN(releaseCount))
	stopTraffic := r.startTraffic()
	defer stopTraffic()
	r.rollOutWithHeldMove()
	for round := range 7 {
		r.rollOut(round%2 == 1)
	}
	r.replaceAll(r.running[len(r.running)-1].release)
	stopTraffic()
	testwait.WhileProgressing(r.t, "all messages are handled", r.handled, func() bool { return r.handled() >= len(r.sent) })
	harness.WaitIdle(r.t, r.store.DB())
	r.check()
}

// rollOut starts a release, and ends the other processes. One may stay, as it does beside a canary.
func (r *rollouts) rollOut(withCut bool) {
	r.start(r.otherRelease())
	for keep := 1 + r.random.IntN(4)/3; len(r.running) > keep; {
		r.endOldest(r.random.IntN(2) == 0)
	}
	r.sleepUpTo(18 * time.Second) // a move begins within 5 s, and takes about 12 s
	if withCut {
		p := r.running[r.random.IntN(len(r.running))]
		r.t.Logf("cutting off a process of release %d, during a move: %t", p.release, r.isMoving())
		p.network.cut(true)
		r.broker.cut(false)
		r.sleepUpTo(2 * harness.ShortLease)
		p.network.cut(false)
	}
}

// rollOutWithHeldMove checks that the unrelated subscription flows during a move. The move cannot end meanwhile,
// because the test owns rows that have to move. So the check needs no time limit.
func (r *rollouts) rollOutWithHeldMove() {
	ctx := r.t.Context()
	owner, err := r.store.Join(ctx, storage.Instance{Box: storage.Inbox, Version: r.cfg.Version, Lease: time.Hour})
	harness.Must(r.t, err)
	for _, topic := range movingTopics() {
		_, subscriber := orderIn(r.running[0].release, topic)
		body, err := json.Marshal(r.next(topic, "held"))
		harness.Must(r.t, err)
		_, err = owner.Accept(ctx, &storage.Record{
			ID: ids.New(), Version: r.cfg.Version, Group: "g", Subscriber: subscriber, Topic: topic, MessageID: topic,
			Headers: wire.EncodeHeaders(map[string]string{}), Body: body,
		})
		harness.Must(r.t, err)
	}
	r.start(r.otherRelease())
	r.endOldest(false)
	testwait.Eventually(r.t, "the move begins", r.isMoving)
	for range 5 {
		e := r.next(unrelated, "probe")
		harness.Must(r.t, r.publish(ctx, e))
		testwait.Eventually(r.t, "an unrelated message is handled during the move", func() bool {
			return harness.Int(r.t, r.store.DB(), "SELECT count(*) FROM entries WHERE account = ? AND n = ?", e.Account, e.N) > 0
		})
	}
	if !r.isMoving() {
		r.t.Error("the move has ended without the rows of a living instance")
	}
	harness.Must(r.t, owner.Leave(ctx))
}

func (r *rollouts) isMoving() bool {
	groups, err := groupdef.All(r.t.Context(), r.store)
	harness.Must(r.t, err)
	return slices.ContainsFunc(groups, (*groupdef.Group).HasArrivals)
}

func (r *rollouts) reports() metadata.Table[operator.Instance] {
	return metadata.Open[operator.Instance](r.store, metadata.Instances)
}

func (r *rollouts) otherRelease() int {
	return (r.running[len(r.running)-1].release + 1 + r.random.IntN(releaseCount-1)) % releaseCount
}

func (r *rollouts) sleepUpTo(limit time.Duration) {
	time.Sleep(time.Duration(r.random.Int64N(int64(limit))))
}

// replaceAll leaves one new process. One that has been cut off would wait a minute before it takes a handler.
func (r *rollouts) replaceAll(release int) {
	r.start(release)
	for len(r.running) > 1 {
		r.endOldest(false)
	}
}

func (r *rollouts) start(release int) {
	r.t.Logf("starting release %d, during a move: %t", release, r.isMoving())
	p := &process{release: release, network: new(network)}
	cfg := r.cfg
	cfg.Release = release
	cfg.DSN = r.through(p.network, cfg.DSN)
	text, err := json.Marshal(cfg)
	harness.Must(r.t, err)
	p.Child = harness.StartChild(r.t, "release", releaseEnv+"="+string(text))
	p.Expect("ready")
	reports, err := r.reports().All(r.t.Context())
	harness.Must(r.t, err)
	p.id = slices.MaxFunc(reports, func(a, b operator.Instance) int { return a.StartedAt.Compare(b.StartedAt) }).ID
	r.running = append(r.running, p)
}

// through returns a URL or a DSN of MariaDB whose connections use a network.
func (r *rollouts) through(n *network, address string) string {
	if strings.Contains(address, "://") {
		u, err := url.Parse(address)
		harness.Must(r.t, err)
		u.Host = n.proxy(r.t, u.Host)
		return u.String()
	}
	cfg, err := mysqldriver.ParseDSN(address)
	harness.Must(r.t, err)
	cfg.Addr = n.proxy(r.t, cfg.Addr)
	return cfg.FormatDSN()
}

func (r *rollouts) endOldest(kill bool) {
	p := r.running[0]
	r.running = r.running[1:]
	r.t.Logf("ending a process of release %d, killed: %t", p.release, kill)
	if kill {
		p.Kill()
		harness.Must(r.t, r.reports().Delete(r.t.Context(), p.id)) // it would prevent all moves until it expires after a minute
	} else {
		harness.Must(r.t, p.Wait())
	}
}

// next returns a new message. Those of one topic and account must be published in the order of the calls.
func (r *rollouts) next(topic, account string) entry {
	r.mu.Lock()
	defer r.mu.Unlock()
	e := entry{Topic: topic, Account: account, N: len(r.sent)}
	r.sent = append(r.sent, e)
	return e
}

func (r *rollouts) publish(ctx context.Context, e entry) error {
	return r.outbox.Publish(ctx, cap.NoTx, e.Topic, e, cap.WithKey(e.Account))
}

// startTraffic publishes to each topic in turn.
func (r *rollouts) startTraffic() (stop func()) {
	stopped := make(chan struct{})
	var publisher sync.WaitGroup
	publisher.Go(func() {
		topics := append(movingTopics(), unrelated)
		for n := 0; ; n++ {
			select {
			case <-stopped:
				return
			case <-time.After(150 * time.Millisecond):
			}
			if err := r.publish(r.t.Context(), r.next(topics[n%len(topics)], fmt.Sprint("account ", n%3))); err != nil {
				r.t.Error(err)
				return
			}
		}
	})
	return sync.OnceFunc(func() {
		close(stopped)
		publisher.Wait()
	})
}

func (r *rollouts) handled() int {
	return harness.Int(r.t, r.store.DB(), "SELECT count(*) FROM entries")
}

// check compares what each handler has committed for each account with what was published.
func (r *rollouts) check() {
	var handled []entry
	harness.Must(r.t, r.store.DB().Order("id").Find(&handled).Error)
	numbersOf := func(entries []entry) map[entry][]int {
		numbers := map[entry][]int{}
		for _, e := range entries {
			queue := entry{Topic: e.Topic, Account: e.Account}
			numbers[queue] = append(numbers[queue], e.N)
		}
		return numbers
	}
	got := numbersOf(handled)
	for queue, want := range numbersOf(r.sent) {
		if !slices.Equal(got[queue], want) {
			r.t.Errorf("for %s, the handler of %s has committed %v, want %v", queue.Account, queue.Topic, got[queue], want)
		}
	}
	r.t.Logf("%d messages were published", len(r.sent))
}

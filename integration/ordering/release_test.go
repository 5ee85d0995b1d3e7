package ordering

import (
	"context"
	"encoding/json"
	"errors"
	"io"
	"math/rand/v2"
	"net"
	"os"
	"sync"
	"testing"
	"time"

	"gorm.io/gorm"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/memqueue"
)

// releaseEnv holds a releaseConfig as JSON.
const releaseEnv = "GOCAP_ORDER_RELEASE"

const (
	releaseCount = 3
	sharedOrder  = "shared"
	// unrelated is the topic of a subscription that never moves, and has no sibling.
	unrelated = "unrelated"
)

// releaseConfig configures a process that runs one release of a service.
type releaseConfig struct {
	Release   int
	Kind, DSN string
	Broker    string // the URL of RabbitMQ, or empty for memqueue
	Version   string
}

// entry is a message, and the row that its handler writes in the inbox transaction.
type entry struct {
	ID      int64 `json:"-"`
	Topic   string
	Account string // the ordering key
	N       int
}

func movingTopics() []string { return []string{"a", "b", "c"} }

// orderIn returns the order option of a topic's handler, and the subscription that this gives it. Any two releases
// differ in the subscription of some handler.
func orderIn(release int, topic string) (_ []subscribe.Option, subscriber string) {
	forms := [releaseCount]map[string]string{
		{"c": "ordered"},
		{"a": sharedOrder, "b": sharedOrder},
		{"a": "ordered", "b": sharedOrder, "c": sharedOrder},
	}
	switch forms[release][topic] {
	case sharedOrder:
		return []subscribe.Option{subscribe.OrderedWith(sharedOrder)}, sharedOrder
	case "ordered":
		return []subscribe.Option{subscribe.Ordered()}, topic
	}
	return nil, topic
}

// runRelease is a child process. It stops when its input is closed.
func runRelease() {
	ctx := context.Background()
	var cfg releaseConfig
	harness.Check(json.Unmarshal([]byte(os.Getenv(releaseEnv)), &cfg))
	store, err := harness.Open(cfg.Kind, cfg.DSN, 8)
	harness.Check(err)
	var tr transport.Transport = memqueue.New(memqueue.Config{})
	if cfg.Broker != "" {
		tr = harness.OpenRabbit(cfg.Broker, cfg.Version).Transport
	}
	handle := gormstore.Handle(writeEntry)
	subs := []subscribe.Subscription{harness.Subscribe(unrelated, handle, subscribe.Ordered())}
	for _, topic := range movingTopics() {
		order, _ := orderIn(cfg.Release, topic)
		subs = append(subs, harness.Subscribe(topic, handle, order...))
	}
	bus, err := cap.New(harness.Options(store, tr, func(o *cap.Options) {
		o.Subscriptions = subs
		o.Version = cfg.Version
		o.PollInterval = 500 * time.Millisecond
		o.FailedRetryCount = 1000
	}))
	harness.Check(err)
	harness.Check(testenv.Started(ctx, bus))
	harness.Println("ready")
	_, _ = io.Copy(io.Discard, os.Stdin)
	_ = bus.Stop(ctx) // it can fail after a cut, and then resembles a kill
}

// writeEntry is slow, so that rows wait when a move begins. Some of its calls fail after the write.
func writeEntry(_ context.Context, tx *gorm.DB, e entry) error {
	time.Sleep(100 * time.Millisecond)
	if err := tx.Create(&e).Error; err != nil {
		return err
	}
	if rand.IntN(20) == 0 { //nolint:gosec // it need not be secret
		return errors.New("injected fault")
	}
	return nil
}

// network carries connections that a test can cut.
type network struct {
	mu    sync.Mutex
	down  bool
	conns []net.Conn
}

// proxy returns an address that leads to target until the test ends.
func (n *network) proxy(tb testing.TB, target string) string {
	tb.Helper()
	l, err := new(net.ListenConfig).Listen(tb.Context(), "tcp", "127.0.0.1:0")
	harness.Must(tb, err)
	var relays sync.WaitGroup
	relays.Go(func() {
		for {
			client, err := l.Accept()
			if err != nil {
				return
			}
			n.add(client)
			relays.Go(func() { harness.Relay(client, target) })
		}
	})
	tb.Cleanup(func() {
		harness.Must(tb, l.Close())
		n.cut(true)
		relays.Wait()
	})
	return l.Addr().String()
}

func (n *network) add(c net.Conn) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.conns = append(n.conns, c)
	if n.down {
		_ = c.Close()
	}
}

// cut closes all connections, and sets whether new ones are closed too.
func (n *network) cut(down bool) {
	n.mu.Lock()
	defer n.mu.Unlock()
	n.down = down
	for _, c := range n.conns {
		_ = c.Close()
	}
	n.conns = nil
}

package mongodb

import (
	"context"
	"crypto/rand"
	"strings"
	"testing"

	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/leaktest"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/storage/mongodb"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport/memqueue"
)

func TestMain(m *testing.M) { leaktest.Main(m) }

// newDatabase returns the URL of a database that is dropped after the test, and a store on it.
func newDatabase(t *testing.T) (string, *mongodb.Store) {
	t.Helper()
	url := strings.Replace(testenv.MongoDB(t), "/?", "/gocap_"+rand.Text()+"?", 1)
	s, err := mongodb.Open(url, mongodb.Config{})
	harness.Must(t, err)
	t.Cleanup(func() {
		harness.Must(t, s.Database().Drop(context.WithoutCancel(t.Context())))
		harness.Must(t, s.Close())
	})
	harness.Must(t, s.Database().CreateCollection(t.Context(), "things"))
	return url, s
}

// start returns a running bus that fails a message after one attempt.
func start(t *testing.T, s *mongodb.Store, change func(*cap.Options), subs ...subscribe.Subscription) *cap.Bus {
	t.Helper()
	return harness.StartBus(t, s, memqueue.New(memqueue.Config{}), harness.WithSubscriptions(subs...),
		func(o *cap.Options) { o.FailedRetryCount = 1 }, change)
}

func unchanged(*cap.Options) {}

func count(t *testing.T, c *mongo.Collection, filter bson.M) int {
	t.Helper()
	n, err := c.CountDocuments(t.Context(), filter)
	harness.Must(t, err)
	return int(n)
}

// awaitInbox waits until n messages are terminal, and returns how many of them have succeeded.
func awaitInbox(t *testing.T, s *mongodb.Store, n int) int {
	t.Helper()
	inbox := s.Database().Collection("cap_received")
	testwait.Eventually(t, "the messages have finished", func() bool { return count(t, inbox, bson.M{"expires": bson.M{"$exists": true}}) >= n })
	return count(t, inbox, bson.M{"status": 2})
}

func forward[T any](to chan<- T) func(context.Context, T) error {
	return func(_ context.Context, msg T) error {
		to <- msg
		return nil
	}
}

package mongodb

import (
	"context"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"go.mongodb.org/mongo-driver/v2/bson"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/storage/mongodb"
	"github.com/capbus/gocap/transport/memqueue"
)

// Each fault is one that a step-down causes, at one point of a publish. A new store has yet to read the server's clock.
func TestPublishOutlastsAStepDown(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	ctx, url := t.Context(), strings.Replace(testenv.StartMongoDB(t).DSN, "/?", "/shop?", 1)+"&retryWrites=false"
	open := func(settings string) *mongodb.Store {
		s, err := mongodb.Open(url+settings, mongodb.Config{})
		harness.Must(t, err)
		t.Cleanup(func() { harness.Must(t, s.Close()) })
		return s
	}
	admin, published := open(""), 0
	harness.Must(t, admin.Migrate(ctx))
	for _, fault := range []string{
		`"failCommands": ["insert"], "errorCode": 10107`,
		`"failCommands": ["insert"], "closeConnection": true`,
		`"failCommands": ["find"], "errorCode": 11602`,
		`"failCommands": ["hello"], "errorCode": 11600`,
		`"failCommands": ["commitTransaction"], "errorCode": 251`,
		`"failCommands": ["commitTransaction"], "closeConnection": true`,
		`"failCommands": ["commitTransaction"], "writeConcernError": {"code": 189, "errmsg": "stepped down"}`,
	} {
		for _, ownTx := range []bool{false, true} {
			s := open("&appName=publisher&serverMonitoringMode=poll&heartbeatFrequencyMS=1000")
			bus := harness.NewBus(t, s, memqueue.New(memqueue.Config{}))
			harness.Must(t, s.Database().Client().Ping(ctx, nil))
			var failPoint bson.D
			harness.Must(t, bson.UnmarshalExtJSON([]byte(`{"configureFailPoint": "failCommand", "mode": {"times": 1}, "data": {"appName": "publisher", `+fault+`}}`), false, &failPoint))
			harness.Must(t, admin.Database().Client().Database("admin").RunCommand(ctx, failPoint).Err())
			id := cap.WithID(cap.NewID())
			sess, err := s.Database().Client().StartSession()
			harness.Must(t, err)
			if ownTx {
				_, err = sess.WithTransaction(ctx, func(ctx context.Context) (any, error) { return nil, bus.Publish(ctx, ctx, "t", 1, id) })
			} else {
				err = bus.Publish(ctx, cap.NoTx, "t", 1, id)
			}
			sess.EndSession(ctx)
			published++
			if n := count(t, admin.Database().Collection("cap_published"), bson.M{}); err != nil || n != published {
				t.Fatalf("with %s, in the caller's transaction %t: %d of %d messages are stored, %v", fault, ownTx, n, published, err)
			}
		}
	}
}

func TestPublishersOutlastAnElection(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	ctx, set := t.Context(), testenv.StartMongoDBReplicaSet(t)
	s, err := mongodb.Open(strings.Replace(set.URL, "/?", "/shop?", 1), mongodb.Config{})
	harness.Must(t, err)
	t.Cleanup(func() { harness.Must(t, s.Close()) })
	harness.Must(t, s.Migrate(ctx))
	bus := harness.NewBus(t, s, memqueue.New(memqueue.Config{}))
	var published atomic.Int64
	var done atomic.Bool
	var publishers sync.WaitGroup
	stop := func() {
		done.Store(true)
		publishers.Wait()
	}
	defer stop()
	for range 8 {
		publishers.Go(func() {
			for !done.Load() {
				if err := bus.Publish(ctx, cap.NoTx, "t", 1, cap.WithID(cap.NewID())); err != nil {
					t.Error(err)
					return
				}
				published.Add(1)
			}
		})
	}
	progress := func() {
		before := published.Load()
		testwait.Eventually(t, "more messages are published", func() bool { return published.Load() > before+20 || t.Failed() })
	}
	progress()
	harness.Must(t, set.StepDown(ctx))
	progress()
	stop()
	if n := count(t, s.Database().Collection("cap_published"), bson.M{}); int64(n) != published.Load() {
		t.Errorf("%d messages are stored, want %d", n, published.Load())
	}
}

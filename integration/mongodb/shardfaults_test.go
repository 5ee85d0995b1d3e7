package mongodb

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo"
	"go.mongodb.org/mongo-driver/v2/mongo/options"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/storage/mongodb"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport/memqueue"
)

// In each of the collections sent and booked, an account has a document and a mirror on the other shard.
const accounts, mirror = 4, 100

type transfer struct{ Account, Number int }

type ledger struct {
	Count   int
	Numbers []int
}

// updateLedgers writes both documents of an account. The first one's shard coordinates the
// commit, so the accounts differ in which that is.
func updateLedgers(ctx context.Context, c *mongo.Collection, account int, update bson.M) (l ledger, err error) {
	ids := []int{account, account + mirror}
	if account%2 == 1 {
		slices.Reverse(ids)
	}
	for _, id := range ids {
		if err := c.FindOneAndUpdate(ctx, bson.M{"_id": id}, update, options.FindOneAndUpdate().SetUpsert(true).SetReturnDocument(options.After)).Decode(&l); err != nil {
			return l, err
		}
	}
	return l, nil
}

// bank publishes and books numbered transfers in transactions across shards.
type bank struct {
	db      *mongo.Database
	buses   []*cap.Bus
	sent    [accounts]atomic.Int64 // the last number that is known to be committed
	handled [accounts]atomic.Int64
}

func (b *bank) book(ctx context.Context, db *mongo.Database, tr transfer) error {
	b.handled[tr.Account].Store(int64(tr.Number))
	_, err := updateLedgers(ctx, db.Collection("booked"), tr.Account, bson.M{"$push": bson.M{"numbers": tr.Number}})
	return err
}

// send reports whether the transfer is known to be committed. Otherwise the ledger tells in the end.
func (b *bank) send(ctx context.Context, account int) bool {
	sess, err := b.db.Client().StartSession()
	if err != nil {
		return false
	}
	defer sess.EndSession(ctx)
	var l ledger
	_, err = sess.WithTransaction(ctx, func(ctx context.Context) (_ any, err error) {
		if l, err = updateLedgers(ctx, b.db.Collection("sent"), account, bson.M{"$inc": bson.M{"count": 1}}); err != nil {
			return nil, err
		}
		return nil, b.buses[0].Publish(ctx, ctx, "transfer", transfer{account, l.Count}, cap.WithKey(strconv.Itoa(account)))
	})
	if err == nil {
		b.sent[account].Store(int64(l.Count))
	}
	return err == nil
}

// keepSending stays a few transfers ahead of the handlers until stop is called.
func (b *bank) keepSending(ctx context.Context) (stop func()) {
	var done atomic.Bool
	var senders sync.WaitGroup
	for account := range accounts {
		senders.Go(func() {
			for !done.Load() {
				if b.sent[account].Load() > b.handled[account].Load()+2 || !b.send(ctx, account) {
					time.Sleep(10 * time.Millisecond)
				}
			}
		})
	}
	return func() {
		done.Store(true)
		senders.Wait()
	}
}

// awaitProgress waits until every account has handled transfers that were sent after the call.
func (b *bank) awaitProgress(t *testing.T, after string) {
	t.Helper()
	began := time.Now()
	var wanted [accounts]int64
	for account := range accounts {
		wanted[account] = b.sent[account].Load() + 2
	}
	for account, want := range wanted {
		if !testwait.NewBudget(testwait.Timeout).Poll(func() bool { return b.handled[account].Load() >= want }) {
			t.Fatalf("after %s, account %d has sent %d and handled %d", after, account, b.sent[account].Load(), b.handled[account].Load())
		}
	}
	t.Logf("all accounts progressed %s after %s", time.Since(began).Round(time.Millisecond), after)
}

func (b *bank) wantEachBookedOnceInOrder(t *testing.T) {
	t.Helper()
	total := 0
	for account := range accounts {
		// This transaction cannot commit before one whose result was unknown has ended.
		testwait.Eventually(t, "the last transfer is sent", func() bool { return b.send(t.Context(), account) })
		total += int(b.sent[account].Load())
	}
	testwait.Eventually(t, "all transfers are booked", func() bool {
		n, err := b.db.Collection("cap_received").CountDocuments(t.Context(), bson.M{"status": 2})
		return err == nil && int(n) >= total
	})
	for account := range accounts {
		want := make([]int, b.sent[account].Load())
		for i := range want {
			want[i] = i + 1
		}
		for _, id := range []int{account, account + mirror} {
			var sent, booked ledger
			harness.Must(t, b.db.Collection("sent").FindOne(t.Context(), bson.M{"_id": id}).Decode(&sent))
			harness.Must(t, b.db.Collection("booked").FindOne(t.Context(), bson.M{"_id": id}).Decode(&booked))
			if sent.Count != len(want) || !slices.Equal(booked.Numbers, want) {
				t.Errorf("of %d transfers, ledger %d has sent %d and booked %v", len(want), id, sent.Count, booked.Numbers)
			}
		}
	}
	t.Logf("%d transfers", total)
}

func transfersOutlastFaults(t *testing.T, cluster *testenv.ShardedCluster) {
	t.Helper()
	ctx, s := t.Context(), onShard(t, cluster, "bank", testenv.ReplicatedShard)
	moveRange := func(collection string, from, to int, shard string) {
		administer(t, adminOf(s), fmt.Sprintf(`{"moveRange": "bank.%s", "min": {"_id": %d}, "max": {"_id": %d}, "toShard": %q}`, collection, from, to, shard))
	}
	for _, collection := range []string{"sent", "booked"} {
		administer(t, adminOf(s), `{"shardCollection": "bank.`+collection+`", "key": {"_id": 1}}`)
		moveRange(collection, mirror, mirror+accounts, testenv.SingleShard)
	}
	for _, member := range append([]*testenv.Server{cluster.Single}, cluster.Replicated.Members...) {
		administer(t, adminOf(openDatabase(t, member.DSN, "admin")), `{"setParameter": 1, "transactionLifetimeLimitSeconds": 15}`)
	}

	b, broker := &bank{db: s.Database()}, memqueue.New(memqueue.Config{})
	for _, store := range []*mongodb.Store{s, openDatabase(t, cluster.URL, "bank")} {
		b.buses = append(b.buses, harness.StartBus(t, store, broker,
			harness.WithSubscriptions(harness.Subscribe("transfer", mongodb.Handle(b.book), subscribe.Ordered())),
			func(o *cap.Options) { o.FailedRetryCount, o.PollInterval = 10000, 500*time.Millisecond }))
	}
	stop := b.keepSending(ctx)
	defer stop()
	b.awaitProgress(t, "the start")

	moveRange("sent", 0, 1, testenv.SingleShard)
	moveRange("booked", 1, 2, testenv.SingleShard)
	b.awaitProgress(t, "the chunk moves")

	harness.Must(t, cluster.Routers[0].Kill())
	harness.Must(t, cluster.Routers[0].Start(ctx))
	b.awaitProgress(t, "the kill of a router")

	primary, err := cluster.Replicated.Primary(ctx)
	harness.Must(t, err)
	harness.Must(t, primary.Kill())
	b.awaitProgress(t, "the kill of the store's primary")

	harness.Must(t, cluster.Single.Kill())
	harness.Must(t, cluster.Single.Start(ctx))
	b.awaitProgress(t, "the kill of the other shard")

	stop()
	b.wantEachBookedOnceInOrder(t)
}

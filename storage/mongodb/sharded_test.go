package mongodb

import (
	"testing"
	"testing/synctest"
	"time"

	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo"
	"go.mongodb.org/mongo-driver/v2/mongo/options"
	"go.mongodb.org/mongo-driver/v2/x/mongo/driver/drivertest"
	"go.mongodb.org/mongo-driver/v2/x/mongo/driver/xoptions"
)

// behindRouter returns a store whose commands get the given replies.
func behindRouter(t *testing.T, replies ...bson.D) *Store {
	t.Helper()
	opts := options.Client()
	if err := xoptions.SetInternalClientOptions(opts, "deployment", drivertest.NewMockDeployment(replies...)); err != nil {
		t.Fatal(err)
	}
	client, err := mongo.Connect(opts)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = client.Disconnect(t.Context()) })
	s := New(client.Database("shop"), Config{})
	s.sharded.Store(true)
	return s
}

func failure(code int) bson.D { return bson.D{{Key: "ok", Value: 0}, {Key: "code", Value: code}} }

func TestSkewOfARouterIsReported(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		for skew, want := range map[time.Duration]int{0: 0, maxSkew: 0, 2 * maxSkew: 1, -2 * maxSkew: 1} {
			cursor := bson.M{"id": int64(0), "ns": "shop.cap_published", "firstBatch": bson.A{bson.M{"localTime": time.Now(), "now": time.Now().Add(skew)}}}
			s := behindRouter(t, bson.D{{Key: "ok", Value: 1}, {Key: "cursor", Value: cursor}})
			if risks, err := s.skewRisks(t.Context()); err != nil || len(risks) != want {
				t.Errorf("with a skew of %s: %q, %v", skew, risks, err)
			}
		}
		if risks, err := behindRouter(t, failure(codeUnauthorized)).skewRisks(t.Context()); err != nil || len(risks) > 0 {
			t.Errorf("without the privilege: %q, %v", risks, err)
		}
	})
}

func TestTransactionOutlastsTheErrorsOfARouter(t *testing.T) {
	t.Parallel()
	ok := bson.D{{Key: "ok", Value: 1}}
	for name, c := range map[string]struct {
		replies []bson.D
		runs    int
	}{
		"a chunk has moved":              {[]bson.D{failure(codeStaleConfig), ok, ok, ok}, 2},
		"the coordinator has no primary": {[]bson.D{ok, failure(codeShardHasNoPrimary), ok}, 1},
	} {
		s, runs := behindRouter(t, c.replies...), 0
		sess, err := s.db.Client().StartSession()
		if err != nil {
			t.Fatal(err)
		}
		ctx := mongo.NewSessionContext(t.Context(), sess)
		err = inTx(ctx, func() error {
			runs++
			_, err := s.outbox.InsertOne(ctx, bson.M{})
			return err
		})
		sess.EndSession(ctx)
		if err != nil || runs != c.runs {
			t.Errorf("%s: %d runs, want %d: %v", name, runs, c.runs, err)
		}
	}
}

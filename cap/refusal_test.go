package cap_test

import (
	"context"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/internal/testrig"
	"github.com/capbus/gocap/codec/encryption"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport/memqueue"
)

type money struct{ cents int }

// opaqueMessage has the form that protoc-gen-go gives a message with the Opaque API.
type opaqueMessage struct {
	cents    int64     `protobuf:"varint,1,opt,name=cents"`
	Presence [1]uint32 `json:"XXX_presence"`
}

// firstRefusal returns the error of New or else of Start.
func firstRefusal(t *testing.T, opts cap.Options, subs ...subscribe.Subscription) error {
	t.Helper()
	opts.Storage = testrig.NewStore()
	opts.Transport = memqueue.New(memqueue.Config{})
	opts.Registry = &subscribe.Registry{}
	opts.Subscriptions = subs
	bus, err := cap.New(opts)
	if err != nil {
		return err
	}
	if err := bus.Start(t.Context()); err != nil {
		return err
	}
	return bus.Stop(t.Context())
}

func wantRefusal(t *testing.T, err error, want string) {
	t.Helper()
	if want == "" && err != nil || want != "" && (err == nil || !strings.Contains(err.Error(), want)) {
		t.Errorf("got %v, want an error with %q", err, want)
	}
}

func TestOptionsThatWouldLoseOrExposeMessagesAreRefused(t *testing.T) {
	t.Parallel()
	keys, err := encryption.NewKeyRing("k", map[string][]byte{"k": []byte("0123456789abcdefghijklmnopqrstuv")})
	testrig.MustDo(t, err)
	encrypting := func(topics ...string) cap.Options {
		return cap.Options{Encryption: encryption.New(encryption.Config{Keys: keys, Topics: topics})}
	}
	scheduled := func(s cap.Schedule) cap.Options {
		s.Name = "job"
		s.Topic = "job"
		s.Every = time.Hour
		return cap.Options{Schedules: []cap.Schedule{s}}
	}
	for _, c := range []struct {
		want string
		opts cap.Options
	}{
		{"60 * time.Second", cap.Options{FailedRetryInterval: 60}},
		{"86400 * time.Second", cap.Options{SucceedMessageExpiredAfter: 24 * 3600}},
		{"30 * time.Second", cap.Options{FailedMessageExpiredAfter: 30}},
		{"1296000 * time.Second", cap.Options{FailedMessageExpiredAfter: 15 * 24 * 3600}},
		{"900 * time.Second", scheduled(cap.Schedule{Lifetime: 900})},
		{"CatchUp", scheduled(cap.Schedule{CatchUp: -1})},
		{"CatchUp", scheduled(cap.Schedule{CatchUp: 10_001})},
		{"no exported field", scheduled(cap.Schedule{Payload: money{cents: 1}})},
		{"write order.#", encrypting("order*")},
		{"write order.#", encrypting("order.>")},
		{"write order.*", encrypting(" order.*")},
		{"write order.* and visit.*", encrypting("order.*, visit.*")},
		{"", encrypting("lang.c#", "lang.c.#")},
		{"", cap.Options{FailedRetryInterval: time.Millisecond, SucceedMessageExpiredAfter: -1}},
	} {
		synctest.Test(t, func(t *testing.T) { wantRefusal(t, firstRefusal(t, c.opts), c.want) })
	}
}

func TestSubscriptionsThatWouldMisreadOrMisrouteMessagesAreRefused(t *testing.T) {
	t.Parallel()
	type subs = []subscribe.Subscription
	to := func(opts ...subscribe.Option) subscribe.Subscription {
		return subscribe.To("order", testrig.Discard[int], opts...)
	}
	mail, broadcast := subscribe.Name("mail"), subscribe.Broadcast(func(context.Context) {})
	for _, c := range []struct {
		want string
		subs subs
	}{
		{"30 * time.Second", subs{to(subscribe.Timeout(30))}},
		{"60 * time.Second", subs{to(subscribe.FailedRetryInterval(60))}},
		{"no exported field", subs{subscribe.To("order", testrig.Discard[*money])}},
		{"", subs{subscribe.To("order", testrig.Discard[time.Time]), subscribe.To("tick", testrig.Discard[struct{}])}},
		{"Opaque API", subs{subscribe.To("order", testrig.Discard[*opaqueMessage])}},
		{"order.*", subs{subscribe.To("order*", testrig.Discard[int])}},
		{"order.*", subs{subscribe.To("shop.*placed", testrig.Discard[int])}},
		{"order.#", subs{subscribe.To("order.>", testrig.Discard[int])}},
		{"remove the white space", subs{subscribe.To(" order.paid", testrig.Discard[int])}},
		{"remove the white space", subs{subscribe.To("order.*\n", testrig.Discard[int])}},
		{"", subs{subscribe.To("order paid", testrig.Discard[int])}},
		{"", subs{subscribe.To("order.*", testrig.Discard[int]), subscribe.To("lang.c#", testrig.Discard[int])}},
		{`subscribe.Name("order")`, subs{to(), to(mail)}},
		{`subscribe.Name("order")`, subs{to(mail, subscribe.Group("shop")), to()}},
		{"", subs{to(subscribe.Name("order")), to(mail)}},
		{"", subs{to(), to(mail, subscribe.Group("mailer"))}},
		{"", subs{to(), to(mail, broadcast)}},
	} {
		synctest.Test(t, func(t *testing.T) {
			wantRefusal(t, firstRefusal(t, cap.Options{DefaultGroupName: "shop"}, c.subs...), c.want)
		})
	}
}

func TestASubscriptionNeedsAGroup(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		wantRefusal(t, firstRefusal(t, cap.Options{}, subscribe.To("order", testrig.Discard[int])), "set Options.DefaultGroupName")
		wantRefusal(t, firstRefusal(t, cap.Options{}, subscribe.To("order", testrig.Discard[int], subscribe.Group("shop"))), "")
		wantRefusal(t, firstRefusal(t, cap.Options{}), "")
	})
}

func TestPublishRefusesWhatWouldBeLost(t *testing.T) {
	t.Parallel()
	type refund struct{ Amount money }
	type order struct{ ID int }
	type customer struct{ ID int }
	type sale struct {
		order
		customer
	}
	type stamped struct {
		time.Time

		Cents int
	}
	r := testrig.New(t, cap.Options{})
	publish := func(msg any, opts ...cap.PublishOption) error {
		return r.Publish(t.Context(), cap.NoTx, "t", msg, opts...)
	}
	wantRefusal(t, publish(refund{Amount: money{cents: 500}}), "money has no exported field")
	wantRefusal(t, publish(struct{ Zone *time.Location }{time.FixedZone("CET", 3600)}), "time.Location has no exported field")
	wantRefusal(t, publish(stamped{Time: time.Unix(0, 0), Cents: 5}), "field Cents would be lost")
	wantRefusal(t, publish(&opaqueMessage{cents: 500}), "codec/protobuf")
	wantRefusal(t, publish(sale{order{ID: 1}, customer{ID: 2}}), "several fields named ID")
	wantRefusal(t, publish(1, cap.WithLifetime(30)), "30 * time.Second")
	if stored := r.Store.Records(storage.Outbox); len(stored) > 0 {
		t.Errorf("%d refused messages were stored", len(stored))
	}
}

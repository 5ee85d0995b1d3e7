package brokers

import (
	"errors"
	"strings"
	"testing"
	"time"

	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/nats"
)

// These are the subjects that docs/nats.md requires of a user who publishes and subscribes, and those that it lists for trimming.
const (
	natsRequired = natsPublisher + ` $JS.API.CONSUMER.*.gocap.> $JS.API.CONSUMER.MSG.NEXT.gocap.* $JS.ACK.> $KV.gocap_groups.>
		$JS.API.STREAM.INFO.KV_gocap_groups $JS.API.STREAM.CREATE.KV_gocap_groups ` + natsBucketReads
	natsBucketReads = "$JS.API.STREAM.MSG.GET.KV_gocap_groups"
	natsTrimming    = " $JS.API.CONSUMER.LIST.gocap $JS.API.STREAM.PURGE.gocap $JS.API.STREAM.MSG.GET.gocap"
)

func onlyNATSUser(subjects string) string {
	return "no_auth_user: app\nauthorization { users: [" + natsUser("app", subjects) + "] }"
}

func TestNATSDocumentedPermissionsSuffice(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	for name, c := range map[string]struct {
		subjects, note string
		left           uint64
	}{
		"with trimming":    {natsRequired + natsTrimming, "$JS.API.CONSUMER.INFO.KV_gocap_groups.lease", 0},
		"without trimming": {natsRequired, "$JS.API.CONSUMER.LIST.gocap", 20},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			cfg := nats.Config{URL: configureNATS(t, onlyNATSUser(c.subjects)).ClientURL(), AllowLoss: true, Retention: time.Millisecond, RefreshInterval: refresh / 2}
			var plain, ordered harness.Journal
			bus := newBus(t, closing(t, nats.New(cfg)),
				subscribe.To("order.placed", plain.Handle, subscribe.Group("plain")),
				subscribe.To("order.#", ordered.Handle, subscribe.Group("ordered"), subscribe.Ordered()))
			for from := 0; from < 20; from += 10 {
				ids := harness.PublishRange(t, harness.Start(t, bus), "order.placed", from, from+10)
				plain.WaitFor(t, ids)
				ordered.WaitFor(t, ids)
				harness.Stop(t, bus)
			}
			harness.Start(t, bus)
			js := natsClient(t, cfg.URL)
			testwait.Eventually(t, "the stream has its final size", func() bool { return min(natsStream(t, js).State.Msgs, 20) == c.left })
			wantNote(t, bus, c.note)
			wantHealthy(t, bus)
		})
	}
}

// A replica may lag, so the permission to read from one is no substitute.
func TestNATSStartNamesThePermissionToReadTheBucket(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	subjects := strings.Replace(natsRequired, natsBucketReads, "$JS.API.DIRECT.GET.KV_gocap_groups.>", 1)
	url := configureNATS(t, onlyNATSUser(subjects)).ClientURL()
	var seen harness.Journal
	bus := newBus(t, closing(t, nats.New(nats.Config{URL: url, AllowLoss: true})), subscribe.To("order.placed", seen.Handle, subscribe.Group("g")))
	err := bus.Start(t.Context())
	if err == nil {
		harness.Stop(t, bus)
		t.Fatal("Start has succeeded")
	}
	if !strings.Contains(err.Error(), natsBucketReads) || !strings.Contains(err.Error(), "docs/nats.md") {
		t.Errorf("Start returned %v", err)
	}
}

func TestNATSUnroutableWithoutLookupPermission(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	url := configureNATS(t, onlyNATSUser(natsCommon+"order.> user.>")).ClientURL()
	tr := closing(t, nats.New(nats.Config{URL: url, AllowLoss: true, Subjects: []string{"order.>"}}))
	if err := tr.Send(t.Context(), []*transport.Message{newMessage("user.created", "")})[0]; !errors.Is(err, transport.ErrUnroutable) {
		t.Errorf("Send returned %v", err)
	}
}

func TestNATSExistingGroupAcknowledgesAsResponse(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	responder := strings.Replace(natsUser("responder", strings.Replace(natsConsumer, "$JS.ACK.>", "", 1)), "subscribe:", "allow_responses: {max: -1}, subscribe:", 1)
	addr := configureNATS(t, "authorization { users: ["+natsUser("app", natsConsumer+" gocap.>")+responder+"] }").Addr().String()
	tr := closing(t, nats.New(nats.Config{URL: "nats://app:p@" + addr, AllowLoss: true}))
	declare(t, tr, "g", "order.placed")
	_, seen := listen(t, closing(t, nats.New(nats.Config{URL: "nats://responder:p@" + addr, AllowLoss: true})), "order.placed")
	send(t, tr, "order.placed", "a")
	seen.Wait(t, 1)
	js := natsClient(t, "nats://app:p@"+addr)
	testwait.Eventually(t, "the message is acknowledged", func() bool { return natsConsumerInfo(t, js).AckFloor.Stream == 1 })
}

func TestNATSStartNamesMaxSubscriptions(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	url := configureNATS(t, "no_auth_user: app\naccounts { A { users: [{user: app, password: p}], jetstream: enabled } }\nmax_subscriptions: 3").ClientURL()
	var seen harness.Journal
	var subs []subscribe.Subscription
	for _, group := range []string{"a", "b", "c"} {
		subs = append(subs, subscribe.To("order.placed", seen.Handle, subscribe.Group(group)))
	}
	bus := newBus(t, closing(t, nats.New(nats.Config{URL: url, AllowLoss: true})), subs...)
	if err := bus.Start(t.Context()); err == nil || !strings.Contains(err.Error(), "max_subscriptions") {
		t.Errorf("Start returned %v", err)
		harness.Stop(t, bus)
	}
	harness.Start(t, newBus(t, closing(t, nats.New(nats.Config{URL: url, AllowLoss: true})), subs[:2]...))
	send(t, closing(t, nats.New(nats.Config{URL: url, AllowLoss: true})), "order.placed", "a")
	seen.Wait(t, 2)
}

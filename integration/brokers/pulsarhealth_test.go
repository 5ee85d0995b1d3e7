//go:build pulsar

package brokers

import (
	"bytes"
	"context"
	"crypto/tls"
	"errors"
	"net"
	"net/http"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	pulsargo "github.com/apache/pulsar-client-go/pulsar"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/pulsar"
)

func wantLoss(t *testing.T, tr adapter, text string) {
	t.Helper()
	testwait.Eventually(t, "Audit reports: "+text, func() bool { return mentions(tr.Audit(t.Context()).Losses, text) })
}

func TestPulsarNotesPoliciesThatDropMessages(t *testing.T) {
	t.Parallel()
	s := newPulsarSpace(t)
	s.onTopic(http.MethodPut, "order.placed/partitions", "2")
	consumer, seen := listen(t, s.open(nil, pulsar.Config{RefreshInterval: 5 * refresh}), "order.placed")
	publisher := harness.Start(t, newBus(t, s.open(nil, pulsar.Config{RefreshInterval: 5 * refresh})))
	seen.WaitFor(t, harness.PublishRange(t, publisher, "order.placed", 0, 1))
	wantNote(t, consumer, "the retention is 0")
	wantNote(t, consumer, "when one bookie has it")
	if notes := consumer.Health(t.Context()).Notes; mentions(notes, "drops unread") {
		t.Errorf("with the default policies, Health notes %q", notes)
	}
	s.set("messageTTL", "3600")
	s.set("subscriptionExpirationTime", "90")
	s.set("backlogQuota?backlogQuotaType=message_age", `{"limitTime":7200,"policy":"consumer_backlog_eviction"}`)
	s.onTopic(http.MethodPost, "order.placed/backlogQuota", `{"limitSize":5000000,"policy":"consumer_backlog_eviction"}`)
	for _, bus := range []*cap.Bus{consumer, publisher} {
		wantNote(t, bus, "a message TTL drops unread messages after 3600 s (topic order.placed)")
		wantNote(t, bus, "a backlog quota drops unread messages beyond 5000000 bytes")
		wantNote(t, bus, "after 90 minutes without a consumer")
	}
	s.onTopic(http.MethodDelete, "order.placed/backlogQuota", "") // it hides those of the namespace
	wantNote(t, consumer, "a backlog quota drops unread messages after 7200 s")
	wantHealthy(t, consumer, publisher)
}

func TestPulsarRefusesPoliciesThatDropMessages(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct{ policy, drops, keeps, want string }{
		"TTL": {"messageTTL", "3600", "0", "a message TTL drops unread messages after 3600 s"},
		"size": {
			"backlogQuota", `{"limitSize":5000000,"policy":"consumer_backlog_eviction"}`, `{"limitSize":5000000,"policy":"producer_request_hold"}`,
			"beyond 5000000 bytes",
		},
		"age": {
			"backlogQuota?backlogQuotaType=message_age", `{"limitTime":7200,"policy":"consumer_backlog_eviction"}`,
			`{"limitTime":7200,"policy":"producer_request_hold"}`, "after 7200 s",
		},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			s := newPulsarSpace(t)
			s.set(c.policy, c.drops)
			lossy := s.open(nil, pulsar.Config{AllowLoss: true, RefreshInterval: 5 * refresh})
			consumer, seen := listen(t, lossy, "order.placed")
			wantNote(t, consumer, c.want)
			send(t, lossy, "order.placed", "allowed")

			tr := s.open(nil, pulsar.Config{})
			for _, topic := range []string{"order.placed", "new.topic"} {
				err := newBus(t, tr, harness.Subscribe(topic, seen.Handle)).Start(t.Context())
				if err == nil || !strings.Contains(err.Error(), c.want) || !strings.Contains(err.Error(), "AllowLoss") {
					t.Fatalf("Start with %s returned %v", topic, err)
				}
			}
			sendKept := func() error { return tr.Send(t.Context(), []*transport.Message{newMessage("order.placed", "kept")})[0] }
			if err := sendKept(); !errors.Is(err, transport.ErrBusy) || !strings.Contains(err.Error(), c.want) {
				t.Fatalf("Send returned %v", err)
			}
			s.set(c.policy, c.keeps)
			testwait.Eventually(t, "the message is sent", func() bool { return sendKept() == nil })
			declare(t, tr, "g", "new.topic")
			seen.WaitFor(t, []string{"allowed", "kept"})
		})
	}
}

func TestPulsarReportsLosses(t *testing.T) {
	t.Parallel()
	s := newPulsarSpace(t)
	tr := s.open(nil, pulsar.Config{RefreshInterval: 5 * refresh})
	declare(t, tr, "g", "expires", "deleted")
	send(t, tr, "expires", "lost")
	if losses := tr.Audit(t.Context()).Losses; len(losses) > 0 {
		t.Errorf("Audit reports %q", losses)
	}
	testwait.Eventually(t, "the message is old enough to expire", func() bool {
		// This is what the broker does every five minutes with a TTL. It refuses while the last call is running.
		_, _ = s.Admin(t.Context(), http.MethodPost, "persistent/"+s.name+"/expires/subscription/g.v1/expireMessages/1", "")
		return strings.Contains(s.onTopic(http.MethodGet, "expires/stats", ""), `"msgBacklog":0`)
	})
	wantLoss(t, tr, "messages of topic expires expired before subscription g.v1 got them")
	s.onTopic(http.MethodDelete, "deleted/subscription/g.v1", "")
	wantLoss(t, tr, "subscription g.v1 of topic deleted was deleted")

	// The client acknowledges a message whose checksum is wrong.
	damaging := harness.PulsarProxy(t, s.Pulsar, func(ctx context.Context, kind, addr string) (net.Conn, error) {
		conn, err := new(net.Dialer).DialContext(ctx, kind, addr)
		return damagingConn{conn}, err
	})
	bus, _ := listen(t, s.open(nil, pulsar.Config{URL: "pulsar://" + damaging}), "damaged")
	send(t, tr, "damaged", damageMark+damageMark) // a read may end within one
	wantReason(t, bus, "that it could not decode")
}

const damageMark = "damage this text"

// damagingConn changes each damageMark that it reads.
type damagingConn struct{ net.Conn }

func (c damagingConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	copy(p, bytes.ReplaceAll(p[:n], []byte(damageMark), []byte(strings.ToUpper(damageMark))))
	return n, err
}

func TestPulsarDeliversAnEmptyMessage(t *testing.T) {
	t.Parallel()
	s := newPulsarSpace(t)
	tr := s.open(nil, pulsar.Config{})
	declare(t, tr, "g", "empty")
	producer, err := s.client().CreateProducer(pulsargo.ProducerOptions{Topic: s.name + "/empty", DisableBatching: true})
	harness.Must(t, err)
	_, err = producer.Send(t.Context(), &pulsargo.ProducerMessage{Payload: []byte{}})
	harness.Must(t, err)
	bus, seen := listen(t, tr, "empty", subscribe.Codec(transport.Bytes))
	seen.WaitFor(t, []string{""})
	wantHealthy(t, bus)
}

func TestPulsarRecoversFromChangesAtTheBroker(t *testing.T) {
	t.Parallel()
	s := newPulsarSpace(t)
	bus, seen := listen(t, s.open(nil, pulsar.Config{Topic: "all", RefreshInterval: 5 * refresh}), "order.*", subscribe.Ordered())
	var want []string
	for _, change := range []func(){
		func() {},
		func() { s.onTopic(http.MethodPut, "all/unload", "") }, // as when the topic moves to another broker
		func() { s.onTopic(http.MethodDelete, "gocap--.patterns.all?force=true", "") },
	} {
		change()
		want = append(want, harness.PublishRange(t, bus, "order.placed", len(want), len(want)+10)...)
		seen.WaitFor(t, want)
		testwait.Eventually(t, "the pattern is recorded", func() bool {
			recorded, _ := s.Admin(t.Context(), http.MethodGet, "persistent/"+s.name+"/gocap--.patterns.all/subscriptions", "")
			return strings.Contains(recorded, "g.v1,order.--2A")
		})
	}
	waitSent(t, bus)
	seen.Exactly(t, want)
	wantHealthy(t, bus)
}

func TestPulsarEstimatesALargeBacklog(t *testing.T) {
	t.Parallel()
	const n = 3000
	tr := newPulsarSpace(t).open(nil, pulsar.Config{})
	declare(t, tr, "g", "order.placed")
	msgs := make([]*transport.Message, n)
	for i := range msgs {
		msgs[i] = newMessage("order.placed", strings.Repeat("x", 1000))
	}
	harness.Must(t, errors.Join(tr.Send(t.Context(), msgs)...))
	got, err := tr.(transport.BacklogCounter).Backlog(t.Context(), transport.Source{Group: "g.v1", Topics: []string{"order.placed"}})
	if err != nil || got < n*9/10 || got > n*11/10 {
		t.Errorf("the backlog is %d with error %v, want about %d", got, err, n)
	}
}

// The broker neither confirms nor reports such a message in a way that the client passes on.
func TestPulsarTopicWithASmallerSizeLimit(t *testing.T) {
	t.Parallel()
	s := newPulsarSpace(t)
	tr := s.open(nil, pulsar.Config{RefreshInterval: 5 * refresh})
	bus, seen := listen(t, tr, "order.placed")
	s.onTopic(http.MethodPost, "order.placed/maxMessageSize", "2000")
	wantNote(t, bus, "maxMessageSize of 2000 bytes is below Config.MaxMessageBytes")
	err := tr.Send(t.Context(), []*transport.Message{newMessage("order.placed", strings.Repeat("x", 3000))})[0]
	if !errors.Is(err, transport.ErrBusy) || !strings.Contains(err.Error(), "Exceed maximum message size") {
		t.Errorf("Send returned %v", err)
	}
	seen.WaitFor(t, harness.PublishRange(t, bus, "order.placed", 0, 1))
	matching := harness.Start(t, newBus(t, s.open(nil, pulsar.Config{MaxMessageBytes: 2000})))
	seen.WaitFor(t, harness.PublishRange(t, matching, "order.placed", 1, 100)) // the limit also applies to batches
}

func TestPulsarTLSAndPermissions(t *testing.T) {
	t.Parallel()
	s := newPulsarSpace(t)
	untrusting := s.as("shop")
	untrusting.TLS = new(tls.Config)
	withoutAdmin := untrusting
	withoutAdmin.AdminURL, withoutAdmin.WithoutAdmin = "", true
	for _, cfg := range []pulsar.Config{untrusting, withoutAdmin} {
		tr := s.open(nil, cfg)
		testwait.Eventually(t, "Check names the certificate", func() bool {
			err := tr.Check(t.Context())
			if err == nil {
				t.Fatal("an unknown certificate was accepted")
			}
			return strings.Contains(err.Error(), "certificate")
		})
	}
	forged := s.as("shop")
	forged.Token = func() (string, error) { return secret, nil }
	wantRefusal(t, s.open(nil, forged), "check Config.Token")

	var seen harness.Journal
	sub := harness.Subscribe("order.placed", seen.Handle)
	tr := s.open(nil, s.as("shop"))
	wantPulsarStartError(t, tr, "consume to receive", sub)
	wantSendError(t, tr, "order.placed", transport.ErrBusy, "grant the role produce")
	s.onTopic(http.MethodPut, "order.placed", "")
	s.onTopic(http.MethodPost, "order.placed/permissions/shop", `["consume"]`)
	bus := harness.Start(t, newBus(t, tr, sub))
	wantSendError(t, tr, "order.placed", transport.ErrBusy, "grant the role produce")
	want := harness.PublishRange(t, bus, "order.placed", 0, 3)
	s.onTopic(http.MethodPost, "order.placed/permissions/shop", `["produce","consume"]`)
	seen.WaitFor(t, want)
	waitSent(t, bus)
	wantNote(t, bus, "only an administrator of the tenant may read policies")
	wantHealthy(t, bus)
}

// The broker asks open connections for a new token, and closes those that have none.
func TestPulsarTokensExpire(t *testing.T) {
	t.Parallel()
	const life = 5 * time.Second
	s := newPulsarSpace(t)
	s.set("permissions/shop", `["produce","consume"]`)
	var issuerDown atomic.Bool
	cfg := s.as("shop")
	cfg.Token = func() (string, error) {
		if issuerDown.Load() {
			return "", errors.New("the issuer is down")
		}
		return s.token("shop", time.Now().Add(life)), nil
	}
	bus, seen := listen(t, s.open(nil, cfg), "order.placed")
	consumers := func() string {
		_, stats, _ := strings.Cut(s.onTopic(http.MethodGet, "order.placed/stats", ""), `"consumers":[`)
		_, since, _ := strings.Cut(stats, `"connectedSince":`)
		since, _, _ = strings.Cut(since, ",")
		return since
	}
	want := harness.PublishRange(t, bus, "order.placed", 0, 3)
	seen.WaitFor(t, want)
	before := consumers()
	time.Sleep(life + 3*time.Second) // the first tokens expire
	want = append(want, harness.PublishRange(t, bus, "order.placed", 3, 6)...)
	seen.WaitFor(t, want)
	if after := consumers(); before == "" || after != before {
		t.Errorf("the consumer connected at %s, and again at %s", before, after)
	}

	issuerDown.Store(true)
	testwait.Eventually(t, "the broker drops the consumer", func() bool { return consumers() == "" })
	want = append(want, harness.PublishRange(t, bus, "order.placed", 6, 9)...)
	testwait.Eventually(t, "Health has the reason", func() bool { return strings.Contains(bus.Health(t.Context()).Transport, "the issuer is down") })
	issuerDown.Store(false)
	seen.WaitFor(t, want)
	waitSent(t, bus)
	wantHealthy(t, bus)
}

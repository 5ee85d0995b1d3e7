//go:build pulsar

package brokers

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os"
	"os/exec"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	pulsargo "github.com/apache/pulsar-client-go/pulsar"
	"go.uber.org/fx"
	"go.uber.org/fx/fxtest"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/pulsar"
)

func wantSendError(t *testing.T, tr transport.Transport, topic string, want error, text string) {
	t.Helper()
	if err := tr.Send(t.Context(), []*transport.Message{newMessage(topic, "refused")})[0]; !errors.Is(err, want) || !strings.Contains(fmt.Sprint(err), text) {
		t.Errorf("Send returned %v, want %v with %q", err, want, text)
	}
}

func wantPulsarStartError(t *testing.T, tr transport.Transport, want string, sub subscribe.Subscription) {
	t.Helper()
	bus, err := cap.New(harness.Options(newStore(), tr, harness.WithSubscriptions(sub)))
	if err == nil {
		err = bus.Start(t.Context())
		harness.Stop(t, bus)
	}
	if !strings.Contains(fmt.Sprint(err), want) {
		t.Errorf("Start returned %v, want an error with %q", err, want)
	}
}

func TestPulsarRefusesWhatItCannotDo(t *testing.T) {
	t.Parallel()
	s, handle := newPulsarSpace(t), new(harness.Journal).Handle
	plain, forCAP := s.open(nil, pulsar.Config{}), s.open(nil, pulsar.Config{DotNetCAP: true})
	wantPulsarStartError(t, plain, "has no wildcards", harness.Subscribe("order.*", handle))
	wantPulsarStartError(t, forCAP, "Ordered needs", harness.Subscribe("order.placed", handle, subscribe.Ordered()))
	wantPulsarStartError(t, forCAP, "CAP would not find it", harness.Subscribe("order/placed", handle))
	wantSendError(t, forCAP, "order/placed", transport.ErrPermanent, "CAP would not find it")
	s.set("autoTopicCreation", `{"allowAutoTopicCreation":false}`)
	wantPulsarStartError(t, plain, "create the topic", harness.Subscribe("order.placed", handle))
	s.name += "-missing"
	wantRefusal(t, s.open(nil, pulsar.Config{}), "create the namespace")
}

func TestPulsarKeepsMessagesUntilEveryPartitionHasASubscription(t *testing.T) {
	t.Parallel()
	s := newPulsarSpace(t)
	tr := s.open(nil, pulsar.Config{})
	s.onTopic(http.MethodPut, "order.placed/partitions", "2")
	reader, err := s.client().CreateReader(pulsargo.ReaderOptions{Topic: s.name + "/order.paid", StartMessageID: pulsargo.EarliestMessageID()})
	harness.Must(t, err)
	defer reader.Close()
	wantSendError(t, tr, "order.paid", transport.ErrUnroutable, "no subscription") // a reader keeps nothing
	s.onTopic(http.MethodPut, "order.placed-partition-1/subscription/g.v1", "")
	wantSendError(t, tr, "order.placed", transport.ErrUnroutable, "no subscription")

	publisher := harness.Start(t, newBus(t, tr))
	want := harness.PublishRange(t, publisher, "order.placed", 0, 20)
	_, seen := listen(t, s.open(nil, pulsar.Config{}), "order.placed")
	seen.WaitFor(t, want)
	waitSent(t, publisher)
}

// The publisher's next producer would create the topic again, without subscriptions.
func TestPulsarConfirmsNothingForADeletedTopic(t *testing.T) {
	t.Parallel()
	s := newPulsarSpace(t)
	tr := s.open(nil, pulsar.Config{RefreshInterval: time.Hour})
	declare(t, tr, "g", "order.placed")
	send(t, tr, "order.placed", "deleted")
	s.onTopic(http.MethodDelete, "order.placed?force=true", "")
	testwait.Eventually(t, "the topic is unroutable", func() bool {
		err := tr.Send(t.Context(), []*transport.Message{newMessage("order.placed", "kept")})[0]
		if err == nil || errors.Is(err, transport.ErrRejected) {
			t.Fatalf("Send returned %v", err)
		}
		return errors.Is(err, transport.ErrUnroutable)
	})
}

func TestPulsarWithoutAdmin(t *testing.T) {
	t.Parallel()
	s := newPulsarSpace(t)
	s.onTopic(http.MethodPut, "order.placed/partitions", "2")
	tr := s.open(nil, pulsar.Config{WithoutAdmin: true})
	send(t, tr, "order.unwanted", "counts as sent")
	bus, seen := listen(t, tr, "order.placed", subscribe.Ordered())
	seen.WaitFor(t, harness.PublishRange(t, bus, "order.placed", 0, 20))
	wantNote(t, bus, "Config.WithoutAdmin")
	wantHealthy(t, bus)
}

// Two instances share the keys of a partitioned topic, and find the partitions that are added.
func TestPulsarPartitionedTopic(t *testing.T) {
	t.Parallel()
	for _, shared := range []string{"", "order.placed"} {
		t.Run("topic="+shared, func(t *testing.T) {
			t.Parallel()
			const keys, rounds = 24, 10
			s, store := newPulsarSpace(t), newStore()
			s.onTopic(http.MethodPut, "order.placed/partitions", "3")
			var seen harness.Journal
			var bus *cap.Bus
			for range 2 {
				bus = harness.StartBus(t, store, s.open(nil, pulsar.Config{Topic: shared, RefreshInterval: 5 * refresh}),
					harness.WithSubscriptions(harness.Subscribe("order.placed", seen.Handle, subscribe.Ordered())))
			}
			published := 0
			publishRound := func() {
				harness.Must(t, bus.InTx(t.Context(), func(ctx context.Context, tx cap.Tx) (err error) {
					for key := range keys {
						err = errors.Join(err, bus.Publish(ctx, tx, "order.placed", fmt.Sprint(key, " ", published), cap.WithKey(fmt.Sprint("key", key))))
					}
					return err
				}))
				published++
			}
			used := func(partition int) bool {
				return !strings.Contains(s.onTopic(http.MethodGet, fmt.Sprint("order.placed-partition-", partition, "/stats"), ""), `"msgInCounter":0`)
			}
			for range rounds {
				publishRound()
			}
			seen.Wait(t, keys*published)
			s.onTopic(http.MethodPost, "order.placed/partitions", "4")
			testwait.Eventually(t, "all partitions are used", func() bool {
				publishRound()
				seen.Wait(t, keys*published) // a key that moves keeps its order only once the group has caught up
				return used(0) && used(1) && used(2) && used(3)
			})
			next := map[string]int{}
			for _, entry := range seen.Entries() {
				key, _, _ := strings.Cut(entry, " ")
				if want := fmt.Sprint(key, " ", next[key]); entry != want {
					t.Fatalf("handled %q, want %q", entry, want)
				}
				next[key]++
			}
		})
	}
}

// A batch goes to one consumer, so it must have one key. The sequence numbers of such batches
// overlap, which the broker must not take for duplicates.
func TestPulsarKeysStayWithOneReceiver(t *testing.T) {
	t.Parallel()
	const keys, perRound, rounds = 40, 120, 5
	s := newPulsarSpace(t)
	s.set("deduplication", "true")
	var consumers [2]pulsargo.Consumer
	messages := make(chan pulsargo.ConsumerMessage, perRound*rounds)
	for i := range consumers {
		var err error
		consumers[i], err = s.client().Subscribe(pulsargo.ConsumerOptions{
			Topic: s.name + "/order.placed", SubscriptionName: "g.v1", Type: pulsargo.KeyShared, MessageChannel: messages,
		})
		harness.Must(t, err)
	}
	tr := s.open(nil, pulsar.Config{})
	for round := range rounds {
		msgs := make([]*transport.Message, perRound)
		for i := range msgs {
			msgs[i] = newMessage("order.placed", "")
			msgs[i].Headers[transport.HeaderKey] = fmt.Sprint("key", (i+round)%keys) // each batch would start with another
		}
		harness.Must(t, errors.Join(tr.Send(t.Context(), msgs)...))
	}
	testwait.Eventually(t, "all messages arrive", func() bool { return len(messages) == perRound*rounds })
	owners, served := map[string]pulsargo.Consumer{}, map[pulsargo.Consumer]bool{}
	for range perRound * rounds {
		m := <-messages
		if owner := owners[m.Key()]; owner != nil && owner != m.Consumer {
			t.Fatalf("%s reached both consumers", m.Key())
		}
		owners[m.Key()], served[m.Consumer] = m.Consumer, true
	}
	if len(served) != len(consumers) {
		t.Error("one consumer got all keys")
	}
}

// The ordered instance waits, with the reason in Health, until the other has stopped.
func TestPulsarGroupBecomesOrdered(t *testing.T) {
	t.Parallel()
	s := newPulsarSpace(t)
	old, oldSeen := listen(t, s.open(nil, pulsar.Config{}), "order.placed")
	oldSeen.WaitFor(t, harness.PublishRange(t, old, "order.placed", 0, 1))
	bus, seen := listen(t, s.open(nil, pulsar.Config{}), "order.placed", subscribe.Ordered())
	wantReason(t, bus, "must agree on whether it is ordered")
	harness.Stop(t, old)
	seen.WaitFor(t, harness.PublishRange(t, bus, "order.placed", 1, 5))
	wantHealthy(t, bus)
}

func TestPulsarLayoutOfCAPNotesTheLostOrder(t *testing.T) {
	t.Parallel()
	wantLostOrderNoted(t, newPulsarSpace(t).open(nil, pulsar.Config{DotNetCAP: true}))
}

// The client stands in for .NET CAP, with the layout of its source.
func TestPulsarLayoutOfCAP(t *testing.T) {
	t.Parallel()
	s := newPulsarSpace(t)
	theirs, err := s.client().Subscribe(pulsargo.ConsumerOptions{Topic: s.name + "/shop.order.paid", SubscriptionName: "billing.v2", Type: pulsargo.Shared})
	harness.Must(t, err)
	s.onTopic(http.MethodPut, "shop.order.placed/subscription/g.v2", "") // CAP's group, with a backlog
	producer := s.producer("shop.order.placed")
	for _, body := range []string{`"first"`, `"duplicate"`} {
		_, err = producer.Send(t.Context(), &pulsargo.ProducerMessage{Key: "customer 7", Payload: []byte(body), Properties: map[string]string{
			transport.HeaderID: "1790000000000000001", transport.HeaderTopic: "shop.order.placed", "cap-pulsar-key": "customer 7",
		}})
		harness.Must(t, err)
	}
	_, err = producer.Send(t.Context(), &pulsargo.ProducerMessage{Payload: []byte(`"without headers"`)})
	harness.Must(t, err)

	var seen harness.Journal
	handle := func(ctx context.Context, body string) error {
		info, _ := cap.InfoFromContext(ctx)
		return seen.Handle(ctx, body+"/"+info.Message.Headers[transport.HeaderKey])
	}
	bus := harness.StartBus(t, newStore(), s.open(nil, pulsar.Config{DotNetCAP: true}), harness.WithSubscriptions(harness.Subscribe("order.placed", handle)),
		func(o *cap.Options) { o.Version, o.TopicNamePrefix = "v2", "shop" })
	seen.WaitFor(t, []string{"first/customer 7", "without headers/"})
	seen.Exactly(t, []string{"first/customer 7", "without headers/"})

	id := cap.NewID()
	harness.Must(t, bus.Publish(t.Context(), cap.NoTx, "order.paid", "paid", cap.WithID(id), cap.WithHeader("cap-pulsar-key", "customer 8")))
	ctx, cancel := context.WithTimeout(t.Context(), testwait.Timeout)
	defer cancel()
	m, err := theirs.Receive(ctx)
	harness.Must(t, err)
	if p := m.Properties(); string(m.Payload()) != `"paid"` || m.Key() != "customer 8" || p["cap-pulsar-key"] != m.Key() ||
		p[transport.HeaderID] != id || p[transport.HeaderTopic] != "shop.order.paid" {
		t.Errorf("CAP would get %q with key %q and properties %q", m.Payload(), m.Key(), p)
	}
}

func TestPulsarTenantsAndPrefixOnASharedTopic(t *testing.T) {
	t.Parallel()
	var seen harness.Journal
	handle := func(ctx context.Context, body string) error {
		info, _ := cap.InfoFromContext(ctx)
		return seen.Handle(ctx, body+" "+info.Message.Headers["tenant"])
	}
	bus := harness.StartBus(t, newStore(), newPulsarSpace(t).open(nil, pulsar.Config{Topic: "all"}),
		harness.WithSubscriptions(harness.Subscribe("order.*", handle, subscribe.Ordered())),
		func(o *cap.Options) { o.TopicNamePrefix, o.TenantHeader, o.KeyRun = "shop", "tenant", 10 })
	var want []string
	for i := range 30 {
		topic := []string{"order.placed", "order.paid"}[i%2]
		harness.Must(t, bus.Publish(cap.ContextWithTenant(t.Context(), "acme"), cap.NoTx, topic, fmt.Sprint(i), cap.WithKey("k")))
		want = append(want, fmt.Sprint(i, " acme"))
	}
	wantInOrder(t, &seen, want)
}

func TestPulsarProvideTransport(t *testing.T) {
	t.Parallel()
	s := newPulsarSpace(t)
	var tr transport.Transport
	var options harness.Journal
	provide := cap.ProvideTransport(pulsar.New, pulsar.Config{URL: "pulsar://127.0.0.1:1", WithoutAdmin: true, Options: func(o *pulsargo.ClientOptions) {
		options.Add(o.URL)
		o.URL = s.DSN
	}})
	app := fxtest.New(t, fx.NopLogger, provide, fx.Populate(&tr)).RequireStart()
	testwait.Eventually(t, "the client has the changed options", func() bool { return tr.Check(t.Context()) == nil })
	app.RequireStop()
	if tr.Check(t.Context()) == nil || options.Count("pulsar://127.0.0.1:1") == 0 {
		t.Errorf("the transport was not closed, or the hook got %q", options.Entries())
	}
}

// The manual's commands and program work in a module outside the checkout.
//
//nolint:gosec // it runs what the manual says
func TestPulsarInstallation(t *testing.T) {
	t.Parallel()
	s, dir := newPulsarSpace(t), t.TempDir()
	root, err := filepath.Abs("../..")
	harness.Must(t, err)
	page, err := os.ReadFile(filepath.Join(root, "docs/pulsar.md"))
	harness.Must(t, err)
	block := func(language string) string {
		return regexp.MustCompile("(?s)```" + language + "\n(.*?)```").FindStringSubmatch(string(page))[1]
	}
	program := strings.NewReplacer("localhost:6650", s.Addr, "localhost:8080", s.AdminAddr, "public/default", s.name).Replace(block("go"))
	harness.Must(t, os.WriteFile(filepath.Join(dir, "main.go"), []byte(program), 0o600))
	cmd := exec.CommandContext(t.Context(), "sh", "-ec", "go mod init shop\n"+block("sh"))
	cmd.Dir, cmd.Env, cmd.Stderr = dir, append(os.Environ(), "GOCAP="+root, "GOWORK=off"), t.Output()
	if out, err := cmd.Output(); err != nil || string(out) != "handled: lamp\n" {
		t.Errorf("it printed %q and ended with %v", out, err)
	}
}

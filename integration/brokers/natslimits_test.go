package brokers

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	natsgo "github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"

	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/nats"
)

func natsAccount(limits string) string {
	return "no_auth_user: app\naccounts { A { users: [{user: app, password: p}], jetstream: {" + limits + "} } }"
}

type journalWriter struct{ *harness.Journal }

func (w journalWriter) Write(line []byte) (int, error) {
	return len(line), w.Handle(context.Background(), string(line))
}

func journalLogger(j *harness.Journal) *slog.Logger {
	return slog.New(slog.NewTextHandler(journalWriter{j}, nil))
}

func natsStream(t *testing.T, js jetstream.JetStream) *jetstream.StreamInfo {
	t.Helper()
	stream, err := js.Stream(t.Context(), "gocap")
	harness.Must(t, err)
	return stream.CachedInfo()
}

// natsConsumerInfo describes the consumer of the only group.
func natsConsumerInfo(t *testing.T, js jetstream.JetStream) (info *jetstream.ConsumerInfo) {
	t.Helper()
	stream, err := js.Stream(t.Context(), "gocap")
	harness.Must(t, err)
	for c := range stream.ListConsumers(t.Context()).Info() {
		if c.Config.Durable != "" {
			info = c
		}
	}
	return info
}

func TestNATSWorksOrStartNamesSetting(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	without := func(subject string) string {
		return onlyNATSUser(strings.Replace(natsConsumer, subject+" ", "", 1))
	}
	for name, c := range map[string]struct {
		server   string
		maxBytes int64
		stream   func(*jetstream.StreamConfig)
		refusal  string
	}{
		"all permissions":     {server: onlyNATSUser(natsConsumer + " gocap.>")},
		"max_bytes_required":  {server: natsAccount("max_bytes_required: true"), refusal: "Config.MaxBytes"},
		"MaxBytes":            {server: natsAccount("max_bytes_required: true, max_mem: 0, max_file: 10MB"), maxBytes: 1 << 20},
		"max_stream_bytes":    {server: natsAccount("disk_max_stream_bytes: 1000"), maxBytes: 1 << 20, refusal: "disk_max_stream_bytes"},
		"max_file":            {server: natsAccount("max_file: 1000"), maxBytes: 1 << 20, refusal: "max_file"},
		"no disk":             {server: natsAccount("max_file: 0"), refusal: "max_file"},
		"max_streams":         {server: natsAccount("max_streams: 1"), refusal: "max_streams"},
		"max_ack_pending":     {server: natsAccount("max_ack_pending: 2")},
		"server limits":       {server: "jetstream { limits { max_request_batch: 2, max_ack_pending: 2, duplicate_window: 1s } }"},
		"no_ack":              {stream: func(c *jetstream.StreamConfig) { c.NoAck = true }, refusal: "no_ack"},
		"max_consumers":       {stream: func(c *jetstream.StreamConfig) { c.MaxConsumers = 1 }, refusal: "max_consumers"},
		"consumer limits":     {stream: func(c *jetstream.StreamConfig) { c.ConsumerLimits.MaxAckPending = 2 }},
		"no account info":     {server: without("$JS.API.INFO"), refusal: "$JS.API.INFO"},
		"no pulls":            {server: without("$JS.API.CONSUMER.MSG.NEXT.gocap.*"), refusal: "$JS.API.CONSUMER.MSG.NEXT.gocap"},
		"no acknowledgements": {server: without("$JS.ACK.>"), refusal: "$JS.ACK"},
		"no consumers":        {server: without("$JS.API.CONSUMER.*.gocap.>"), refusal: "$JS.API.CONSUMER.INFO.gocap"},
		"no bucket reads":     {server: without("$JS.API.STREAM.MSG.GET.KV_gocap_groups"), refusal: "MSG.GET.KV_gocap_groups"},
		"no inbox":            {server: strings.Replace(without("none"), "_INBOX", "other", 1), refusal: "_INBOX"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			url := configureNATS(t, c.server).ClientURL()
			if c.stream != nil {
				js, cfg := natsClient(t, url), jetstream.StreamConfig{Name: "gocap", Subjects: []string{"gocap.>"}}
				c.stream(&cfg)
				_, err := js.CreateStream(t.Context(), cfg)
				harness.Must(t, err)
				_, err = js.CreateConsumer(t.Context(), "gocap", jetstream.ConsumerConfig{Durable: "foreign", FilterSubject: "gocap.other"})
				harness.Must(t, err)
			}
			var seen harness.Journal
			cfg := nats.Config{URL: url, AllowLoss: true, MaxBytes: c.maxBytes, Retention: time.Millisecond, RefreshInterval: refresh / 2}
			bus := newBus(t, closing(t, nats.New(cfg)), harness.Subscribe("order.*", seen.Handle, subscribe.Ordered()))
			if c.refusal == "" {
				seen.WaitFor(t, harness.PublishRange(t, harness.Start(t, bus), "order.placed", 0, 10))
				if js := natsClient(t, url); c.stream == nil {
					testwait.Eventually(t, "the stream is trimmed", func() bool { return natsStream(t, js).State.Msgs == 0 })
				}
				return
			}
			err := bus.Start(t.Context())
			if err == nil {
				harness.Stop(t, bus)
			}
			if err == nil || !strings.Contains(err.Error(), c.refusal) {
				t.Errorf("Start returned %v, want an error with %q", err, c.refusal)
			}
		})
	}
}

func TestNATSPublisherLearnsWhyNothingIsStored(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	cfg, js := natsConfig(t)
	_, err := js.CreateStream(t.Context(), jetstream.StreamConfig{Name: "gocap", Subjects: []string{"other.>"}})
	harness.Must(t, err)
	wantRefusal(t, nats.New(cfg), "Config.Subjects")

	server := configureNATS(t, "no_auth_user: app\nauthorization { users: ["+natsUser("app", natsCommon+"gocap.order.*")+"] }")
	tr := closing(t, nats.New(nats.Config{URL: server.ClientURL(), AllowLoss: true}))
	testwait.Eventually(t, "only the forbidden topic is refused", func() bool {
		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		errs := tr.Send(ctx, []*transport.Message{newMessage("user.created", ""), newMessage("order.placed", "")})
		return errors.Is(errs[0], transport.ErrBusy) && errors.Is(errs[0], natsgo.ErrPermissionViolation) && errs[1] == nil
	})
}

// No group exists until there is no room for its state.
func TestNATSDrainsWithNewGroup(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	for name, text := range map[string]string{"server": "jetstream { max_file_store: 100000 }", "account": natsAccount("max_file: 100000")} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			cfg := nats.Config{URL: configureNATS(t, text).ClientURL(), AllowLoss: true, Retention: -1, RefreshInterval: refresh, AckWait: 2 * time.Second}
			filler := closing(t, nats.New(cfg))
			var want []string
			for {
				text := fmt.Sprint(len(want))
				m := newMessage("order.placed", text)
				m.Headers[transport.HeaderKey] = "k"
				if err := filler.Send(t.Context(), []*transport.Message{m})[0]; err != nil {
					if !errors.Is(err, transport.ErrBusy) {
						t.Fatalf("Send to a full server returned %v", err)
					}
					break
				}
				want = append(want, text)
			}
			js := natsClient(t, cfg.URL)
			for err := error(nil); err == nil; {
				_, err = js.Publish(t.Context(), "gocap.x", nil)
			}

			// This receiver acknowledges nothing, and keeps the next one waiting.
			ctx, stop := context.WithCancel(t.Context())
			defer stop()
			var held atomic.Bool
			ended := make(chan error, 1)
			holder := closing(t, nats.New(cfg))
			go func() {
				src := transport.Source{Group: "g.v1", Topics: []string{"order.*"}, Ordered: true, Window: 5}
				ended <- holder.Receive(ctx, src, func(context.Context, []transport.Delivery) { held.Store(true) })
			}()
			testwait.Eventually(t, "the first receiver has messages", held.Load)
			cfg.Retention = time.Millisecond
			bus, seen := listen(t, closing(t, nats.New(cfg)), "order.placed", subscribe.Ordered())
			time.Sleep(2 * cfg.AckWait) // long enough for a lock that is not renewed to expire
			if len(ended) == 0 && seen.Len() > 0 {
				t.Error("two receivers of an ordered group were active")
			}
			stop()
			_ = testwait.Receive(t, "the first receiver ends", ended)
			wantInOrder(t, seen, want)
			send(t, filler, "order.placed", "last")
			wantInOrder(t, seen, append(want, "last"))
			if h := bus.Health(t.Context()); mentions(h.Reasons, "deleted") {
				t.Errorf("trimming was reported as a loss: %q", h.Reasons)
			}
		})
	}
}

// After a purge of order.placed, older servers move the paused group to that subject's next message.
func TestNATSTrimSkipsNoOtherSubject(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	cfg, js := natsConfig(t)
	cfg.Retention = time.Millisecond
	tr := closing(t, nats.New(cfg))
	send(t, tr, "no.group", "kept")
	send(t, tr, "order.placed", "1", "2", "3")
	send(t, tr, "order.paid", "unread")
	send(t, tr, "order.placed", "unread")
	paused, err := js.CreateConsumer(t.Context(), "gocap", jetstream.ConsumerConfig{Durable: "paused", FilterSubjects: []string{"gocap.order.placed", "gocap.order.paid"}})
	harness.Must(t, err)
	next := func() jetstream.Msg {
		msg, err := paused.Next(jetstream.FetchMaxWait(testwait.Timeout))
		harness.Must(t, err)
		harness.Must(t, msg.DoubleAck(t.Context()))
		return msg
	}
	for range 3 {
		next()
	}
	listen(t, tr, "order.placed")
	testwait.Eventually(t, "the stream is trimmed", func() bool { return natsStream(t, js).State.Msgs <= 4 })
	if n, subject := natsStream(t, js).State.Msgs, next().Subject(); n != 4 || subject != "gocap.order.paid" {
		t.Errorf("%d messages are left, and the consumer continues with %s", n, subject)
	}
}

func TestNATSAdministrationIsNoLoss(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	cfg, js := natsConfig(t)
	cfg.RefreshInterval = time.Hour
	tr := closing(t, nats.New(cfg))
	_, seen := listen(t, tr, "order.placed")
	send(t, tr, "order.placed", "a", "b")
	seen.Wait(t, 2)
	testwait.Eventually(t, "the group is drained", func() bool {
		info := natsConsumerInfo(t, js)
		return info.NumPending == 0 && info.NumAckPending == 0
	})
	changed := natsStream(t, js).Config
	changed.Metadata = nil
	stream, err := js.UpdateStream(t.Context(), changed)
	harness.Must(t, err)
	harness.Must(t, stream.Purge(t.Context()))
	if losses := tr.Audit(t.Context()).Losses; len(losses) > 0 {
		t.Errorf("reported %q", losses)
	}
}

func TestNATSThousandsOfTopics(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	cfg, js := natsConfig(t)
	cfg.Retention, cfg.RefreshInterval = time.Millisecond, 2*refresh
	tr := closing(t, nats.New(cfg))
	src := transport.Source{Group: "g.v1", Window: 100}
	var msgs []*transport.Message
	for i := range 3000 {
		src.Topics = append(src.Topics, fmt.Sprintf("tenant%d.placed", i))
		msgs = append(msgs, newMessage(src.Topics[i], ""))
	}
	harness.Must(t, errors.Join(tr.Send(t.Context(), msgs)...))
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	var received atomic.Int64
	ended := make(chan error, 1)
	go func() {
		ended <- tr.Receive(ctx, src, func(_ context.Context, batch []transport.Delivery) {
			for _, d := range batch {
				received.Add(1)
				_ = d.Ack()
			}
		})
	}()
	testwait.Eventually(t, "all are received and trimmed", func() bool { return len(ended) > 0 || natsStream(t, js).State.Msgs == 0 })
	stop()
	harness.Must(t, testwait.Receive(t, "the receiver ends", ended))
	if n := received.Load(); n < int64(len(msgs)) {
		t.Errorf("received %d messages", n)
	}
	stream, err := js.Stream(t.Context(), "gocap")
	harness.Must(t, err)
	for c := range stream.ListConsumers(t.Context()).Info() {
		if filters := strings.Join(c.Config.FilterSubjects, " "); c.Config.Durable != "" && filters != "gocap.>" {
			t.Errorf("the consumer has %d filters", len(c.Config.FilterSubjects))
		}
	}
}

// Each message takes longer than the Fetch of nats.go waits.
func TestNATSLargeMessagesOnVerySlowLink(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	cfg, _ := natsConfig(t)
	want := []string{strings.Repeat("a", 900_000), "b", strings.Repeat("c", 900_000)}
	send(t, closing(t, nats.New(cfg)), "order.placed", want...)
	link := &network{rate: 500_000}
	cfg.Options = []natsgo.Option{natsgo.SetCustomDialer(link)}
	_, seen := listen(t, closing(t, nats.New(cfg)), "order.placed", subscribe.Ordered())
	seen.Wait(t, len(want))
	wantFewCopies(t, &link.incoming, 1_800_000)
}

func TestNATSNotesANearlyFullStream(t *testing.T) {
	t.Parallel()
	tr := closing(t, nats.New(nats.Config{URL: startNATS(t, nil).ClientURL(), AllowLoss: true, MaxBytes: 10_000, RefreshInterval: refresh}))
	declare(t, tr, "stopped", "order.placed")
	send(t, tr, "order.placed", "first")
	if risks := tr.Audit(t.Context()).Risks; mentions(risks, "nearly full") {
		t.Errorf("an almost empty stream: %q", risks)
	}
	testwait.Eventually(t, "the stream is full", func() bool {
		return tr.Send(t.Context(), []*transport.Message{newMessage("order.placed", "x")})[0] != nil
	})
	wantNote(t, harness.Start(t, newBus(t, tr)), "nearly full")
}

func TestNATSUnreadSubjectLeavesRoom(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	cfg, _ := natsConfig(t)
	cfg.MaxBytes, cfg.Retention = 10_000, time.Millisecond
	bus, seen := listen(t, closing(t, nats.New(cfg)), "order.placed")
	unread := harness.PublishRange(t, bus, "user.created", 0, 100)
	wantNote(t, bus, "no group reads gocap.user.created")
	seen.WaitFor(t, harness.PublishRange(t, bus, "order.placed", 0, 10))
	_, late := listen(t, closing(t, nats.New(cfg)), "user.created", subscribe.Group("late"))
	late.WaitFor(t, unread)
	waitSent(t, bus)
}

func TestNATSConcurrentSendsLeaveRoom(t *testing.T) {
	t.Parallel()
	cfg, _ := natsConfig(t)
	cfg.MaxBytes, cfg.RefreshInterval = 10_000, time.Hour
	tr := closing(t, nats.New(cfg))
	declare(t, tr, "g", "order.placed")
	var sending sync.WaitGroup
	for range 8 {
		msgs := make([]*transport.Message, 200)
		for i := range msgs {
			msgs[i] = newMessage("user.created", strings.Repeat("x", 200))
		}
		sending.Go(func() { tr.Send(t.Context(), msgs) })
	}
	sending.Wait()
	harness.Must(t, tr.Send(t.Context(), []*transport.Message{newMessage("order.placed", strings.Repeat("x", 1000))})[0])
}

// Each send alone stays below the reserve, and the stream's size does not show those in flight.
func TestNATSSendsInFlightCountAgainstTheReserve(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		interval time.Duration
		body     int
	}{{10 * time.Millisecond, 200}, {time.Hour, 200}, {time.Hour, 1}} {
		cfg, js := natsConfig(t)
		cfg.MaxBytes, cfg.RefreshInterval = 100_000, c.interval
		tr := closing(t, nats.New(cfg))
		declare(t, tr, "g", "order.placed")
		stream, err := js.Stream(t.Context(), "gocap")
		harness.Must(t, err)
		var sending sync.WaitGroup
		for range 32 {
			msgs := make([]*transport.Message, 100)
			for i := range msgs {
				msgs[i] = newMessage("user.created", strings.Repeat("x", c.body))
			}
			sending.Go(func() { tr.Send(t.Context(), msgs) })
		}
		sending.Wait()
		info, err := stream.Info(t.Context())
		if harness.Must(t, err); info.State.Bytes > 70_000 {
			t.Errorf("with a RefreshInterval of %s, unread messages of %d bytes take %d of 100,000 bytes", c.interval, c.body, info.State.Bytes)
		}
	}
}

func TestNATSForbiddenTrimmingKeepsTheReceiver(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	own := fmt.Sprintf("$JS.API.CONSUMER.*.gocap.g-%.6x", sha256.Sum256([]byte("g")))
	user := natsUser("app", strings.Replace(natsConsumer, "$JS.API.CONSUMER.*.gocap.>", own, 1)+" gocap.>")
	url := configureNATS(t, "no_auth_user: app\nauthorization { users: ["+user+"] }").ClientURL()
	var log harness.LogBuffer
	tr := closing(t, nats.New(nats.Config{URL: url, AllowLoss: true, Retention: time.Millisecond, RefreshInterval: refresh, Logger: slog.New(slog.NewTextHandler(&log, nil))}))
	send(t, tr, "order.placed", "old")
	ctx, cancel := context.WithCancel(t.Context())
	ended := make(chan error, 1)
	go func() {
		ended <- tr.Receive(ctx, transport.Source{Group: "g", Topics: []string{"order.placed"}, Window: 5}, func(context.Context, []transport.Delivery) {})
	}()
	testwait.Eventually(t, "trimming fails", func() bool { return len(ended) > 0 || strings.Contains(log.String(), "trimming") })
	cancel()
	harness.Must(t, <-ended)
}

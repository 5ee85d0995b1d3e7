package brokers

import (
	"context"
	"errors"
	"net"
	"slices"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	natsgo "github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	goredis "github.com/redis/go-redis/v9"

	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/cutover"
	"github.com/capbus/gocap/transport/nats"
	"github.com/capbus/gocap/transport/redis"
)

// keyRun returns messages of one key whose header "n" counts from zero.
func keyRun(length int) []*transport.Message {
	msgs := make([]*transport.Message, length)
	for i := range msgs {
		msgs[i] = newMessage("order.placed", "")
		msgs[i].Headers[transport.HeaderKey], msgs[i].Headers["n"] = "k", strconv.Itoa(i)
	}
	return msgs
}

// wantKeyRun checks that the stored messages are the first ones of a keyRun, in order except for repeats.
func wantKeyRun(t *testing.T, stored []*transport.Message, length int) {
	t.Helper()
	next := 0
	for _, m := range stored {
		if n, _ := strconv.Atoi(m.Headers["n"]); n > next || m.Headers["Nats-Batch-Id"] != "" {
			t.Fatalf("a message has the headers %v, want number %d", m.Headers, next)
		} else if n == next {
			next++
		}
	}
	if next != length {
		t.Errorf("%d messages are stored, want %d", next, length)
	}
}

// keyRunLimit asks through a cutover, which must pass the question on.
func keyRunLimit(tr transport.Transport) int {
	return cutover.New(cutover.Config{SendTo: tr, AlsoReceive: tr}).KeyRunLimit(keyRun(1)[0])
}

func TestRedisKeyRun(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	const length, publisher = 20, "~order.* ~gocap:topics +xadd +sadd +info"
	for name, c := range map[string]struct {
		rules   string
		prepare []any
		stored  int
		scripts string
	}{
		"one script":   {publisher + " +eval", []any{"ping"}, length, "calls=1,"},
		"without EVAL": {publisher, []any{"ping"}, length, "calls=0,"},
		"without XADD": {publisher + " +eval -xadd", []any{"ping"}, 0, "calls=1,"},
		"full server":  {publisher + " +eval", []any{"config", "set", "maxmemory", 1}, 0, "calls="},
		// The stream has five ids left.
		"refusal in the middle": {publisher + " +eval", []any{"xsetid", "order.placed", "18446744073709551615-18446744073709551610"}, 5, "calls=2,"},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			ctx, addr := t.Context(), runRedis(t, "port", "")
			client, tr := redisClient(t, "redis://"+addr), closing(t, redisAs(t, addr, c.rules, redis.Config{}))
			_ = tr.Send(ctx, keyRun(1)) // it registers the topic, which a full server would refuse
			harness.Must(t, errors.Join(client.XTrimMaxLen(ctx, "order.placed", 0).Err(), client.Do(ctx, c.prepare...).Err()))
			if limit := keyRunLimit(tr); limit != 3 {
				t.Errorf("before the first script, the limit of a key run is %d", limit)
			}
			errs := tr.Send(ctx, keyRun(length))
			wantRunResults(t, errs, c.stored, false)
			if limit := keyRunLimit(tr); c.stored > 0 && (limit >= length) != strings.Contains(c.rules, "+eval") {
				t.Errorf("afterwards, the limit of a key run is %d", limit)
			}
			if err := errors.Join(errs...); errors.Is(err, transport.ErrUnavailable) {
				t.Errorf("a refusal counts as an outage: %v", err)
			}
			if stats := client.Info(ctx, "commandstats").Val(); !strings.Contains(stats, "cmdstat_eval:"+c.scripts) {
				t.Errorf("want EVAL with %s in:\n%s", c.scripts, stats)
			}
			wantRedisKeyRun(t, client, c.stored)
		})
	}
}

func wantRedisKeyRun(t *testing.T, client *goredis.Client, length int) {
	t.Helper()
	entries, err := client.XRange(t.Context(), "order.placed", "-", "+").Result()
	if err != nil || len(entries) != length {
		t.Fatalf("%d entries (%v), want %d", len(entries), err, length)
	}
	for i, entry := range entries {
		if !strings.Contains(entry.Values["headers"].(string), `"n":"`+strconv.Itoa(i)+`"`) {
			t.Errorf("entry %d is %v", i, entry.Values)
		}
	}
}

// batchingNATS returns a transport whose server is so distant that a batch of eight saves time.
func batchingNATS(cfg nats.Config) *nats.Transport {
	cfg.AllowAtomic, cfg.Options = true, []natsgo.Option{natsgo.SetCustomDialer(distantDialer{})}
	return nats.New(cfg)
}

type distantDialer struct{}

func (distantDialer) Dial(network, addr string) (net.Conn, error) {
	conn, err := new(net.Dialer).DialContext(context.Background(), network, addr)
	if err != nil {
		return nil, err
	}
	return distantConn{conn}, nil
}

type distantConn struct{ net.Conn }

func (c distantConn) Write(p []byte) (int, error) {
	pause()
	return c.Conn.Write(p)
}

// A stream without allow_atomic refuses a message that has the headers of a batch.
func TestNATSKeyRunCanBeForwardedWithItsHeaders(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		open   func(nats.Config) *nats.Transport
		length int
		atomic bool
	}{"by default": {nats.New, 20, false}, "a short one": {batchingNATS, 7, true}} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			url := configureNATS(t, "").ClientURL()
			js, tr := natsClient(t, url), closing(t, c.open(nats.Config{URL: url, AllowLoss: true}))
			wantRunResults(t, tr.Send(t.Context(), keyRun(c.length)), c.length, false)
			stream, err := js.Stream(t.Context(), "gocap")
			harness.Must(t, err)
			last, err := stream.GetLastMsgForSubject(t.Context(), "gocap.order.placed")
			harness.Must(t, err)
			_, err = js.CreateStream(t.Context(), jetstream.StreamConfig{Name: "archive"})
			harness.Must(t, err)
			_, err = js.PublishMsg(t.Context(), &natsgo.Msg{Subject: "archive", Header: last.Header, Data: last.Data})
			harness.Must(t, err)

			risks := closing(t, batchingNATS(nats.Config{URL: url, AllowLoss: true})).Audit(t.Context()).Risks
			if got := natsStream(t, js).Config.AllowAtomicPublish; got != c.atomic || mentions(risks, "Config.AllowAtomic") == c.atomic {
				t.Errorf("allow_atomic is %t, and a transport that wants it reports %q", got, risks)
			}
		})
	}
}

// Message 5 is large, so that a stream can refuse it and still take the next one.
func TestNATSKeyRun(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	const length, large = 20, 5
	for name, c := range map[string]struct {
		server            string
		stream            *jetstream.StreamConfig
		stored            int
		rejected, batched bool
	}{
		"own stream":              {stored: length, batched: true},
		"without batches":         {stream: &jetstream.StreamConfig{}, stored: length},
		"small batch limit":       {server: "jetstream { limits { batch { max_msgs: 3 } } }", stored: length},
		"full stream":             {stream: &jetstream.StreamConfig{AllowAtomicPublish: true, MaxBytes: 50_000}, stored: large},
		"full, without batches":   {stream: &jetstream.StreamConfig{MaxBytes: 50_000}, stored: large},
		"full account":            {server: natsAccount("max_file: 50000"), stored: large},
		"rejection in the middle": {stream: &jetstream.StreamConfig{AllowAtomicPublish: true, MaxMsgSize: 1000}, stored: large, rejected: true},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			url := configureNATS(t, c.server).ClientURL()
			js, tr, msgs := natsClient(t, url), closing(t, batchingNATS(nats.Config{URL: url, AllowLoss: true})), keyRun(length)
			if cfg := c.stream; cfg != nil {
				cfg.Name, cfg.Subjects, cfg.Discard = "gocap", []string{"gocap.>"}, jetstream.DiscardNew
				_, err := js.CreateStream(t.Context(), *cfg)
				harness.Must(t, err)
			}
			msgs[large].Body = make([]byte, 100_000)
			wantRunResults(t, tr.Send(t.Context(), msgs), c.stored, c.rejected)
			if limit := keyRunLimit(tr); c.batched && limit < length || c.stream != nil && !c.stream.AllowAtomicPublish && limit != 1 {
				t.Errorf("the limit of a key run is %d", limit)
			}
			stream, err := js.Stream(t.Context(), "gocap")
			harness.Must(t, err)
			last, err := stream.GetLastMsgForSubject(t.Context(), "gocap.order.placed")
			harness.Must(t, err)
			if last.Sequence != uint64(c.stored) || c.batched != (last.Header.Get("Nats-Batch-Sequence") == strconv.Itoa(length)) { //nolint:gosec // a small number
				t.Fatalf("the last message has the sequence %d and the headers %v", last.Sequence, last.Header)
			}
			wantKeyRun(t, peek(t, tr, "order.placed", c.stored), c.stored)
		})
	}
}

func TestNATSKeyRunKeepsItsOrderThroughLeaderChange(t *testing.T) {
	t.Parallel()
	nodes := startNATSCluster(t)
	const length = 1000
	js, tr := natsClient(t, nodes.url()), closing(t, batchingNATS(nats.Config{URL: nodes.url(), Replicas: 3, RefreshInterval: refresh}))
	send(t, tr, "other", "first")
	begun := make(chan *natsgo.Msg, length)
	sub, err := js.Conn().ChanSubscribe("gocap.order.placed", begun)
	harness.Must(t, err)
	harness.Must(t, errors.Join(sub.AutoUnsubscribe(1), js.Conn().Flush()))
	var sender sync.WaitGroup
	sender.Go(func() {
		for msgs := keyRun(length); len(msgs) > 0 && t.Context().Err() == nil; pause() {
			errs := tr.Send(t.Context(), msgs[:min(len(msgs), length/4)])
			msgs = msgs[len(slices.DeleteFunc(errs, func(err error) bool { return err != nil })):]
		}
	})
	testwait.Eventually(t, "the first batch is under way", func() bool { return len(begun) > 0 })
	nodes.stepDown(t, "gocap")
	sender.Wait()
	send(t, tr, "other", "last")
	stream := succeed(t, func() (jetstream.Stream, error) { return js.Stream(t.Context(), "gocap") })
	info := succeed(t, func() (*jetstream.StreamInfo, error) {
		return stream.Info(t.Context(), jetstream.WithSubjectFilter("gocap.order.placed"))
	})
	wantKeyRun(t, peek(t, tr, "order.placed", int(info.State.Subjects["gocap.order.placed"])), length) //nolint:gosec // a small number
}

func TestNATSKeyRunIsRepublishedIntoAnotherStream(t *testing.T) {
	t.Parallel()
	const length = 10
	url := configureNATS(t, "").ClientURL()
	js, tr := natsClient(t, url), closing(t, batchingNATS(nats.Config{URL: url, AllowLoss: true}))
	archive, err := js.CreateStream(t.Context(), jetstream.StreamConfig{Name: "archive", Subjects: []string{"archive.>"}})
	harness.Must(t, err)
	_, err = js.CreateStream(t.Context(), jetstream.StreamConfig{
		Name: "gocap", Subjects: []string{"gocap.>"}, AllowAtomicPublish: true, RePublish: &jetstream.RePublish{Source: "gocap.>", Destination: "archive.>"},
	})
	harness.Must(t, err)
	wantRunResults(t, tr.Send(t.Context(), keyRun(length)), length, false)
	send(t, tr, "other", "last")
	last := succeed(t, func() (*jetstream.RawStreamMsg, error) {
		return archive.GetLastMsgForSubject(t.Context(), "archive.other")
	})
	if last.Sequence != length+1 {
		t.Errorf("the other stream has %d messages of the key run, want %d", last.Sequence-1, length)
	}
}

// The publisher still takes the stream for one that allows batches.
func TestNATSKeyRunIsRepublishedAfterAnEdit(t *testing.T) {
	t.Parallel()
	const length = 10
	url := configureNATS(t, "").ClientURL()
	js, tr := natsClient(t, url), closing(t, batchingNATS(nats.Config{URL: url, AllowLoss: true}))
	harness.Must(t, tr.Check(t.Context()))
	archive, err := js.CreateStream(t.Context(), jetstream.StreamConfig{Name: "archive", Subjects: []string{"archive.>"}})
	harness.Must(t, err)
	cfg := natsStream(t, js).Config
	cfg.AllowAtomicPublish, cfg.RePublish = false, &jetstream.RePublish{Source: "gocap.>", Destination: "archive.>"}
	_, err = js.UpdateStream(t.Context(), cfg)
	harness.Must(t, err)
	wantRunResults(t, tr.Send(t.Context(), keyRun(length)), length, false)
	testwait.Eventually(t, "the other stream has the key run", func() bool {
		info, err := archive.Info(t.Context())
		return err == nil && info.State.Msgs == length
	})
}

// The server refuses the whole batch, so the messages that fit are sent one by one.
func TestNATSKeyRunPassesThroughNearlyFullAccount(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	url := configureNATS(t, natsAccount("max_file: 50000")).ClientURL()
	tr, msgs := closing(t, batchingNATS(nats.Config{URL: url, AllowLoss: true, RefreshInterval: refresh})), keyRun(12)
	for _, m := range msgs {
		m.Body = make([]byte, 10_000)
	}
	harness.Must(t, tr.Check(t.Context()))
	stream, err := natsClient(t, url).Stream(t.Context(), "gocap")
	harness.Must(t, err)
	const fitting = 4
	wantRunResults(t, tr.Send(t.Context(), msgs), fitting, false)
	info, err := stream.Info(t.Context())
	harness.Must(t, err)
	if info.State.Msgs != fitting {
		t.Errorf("the stream has %d messages, but %d were confirmed", info.State.Msgs, fitting)
	}
	msgs = msgs[fitting:]
	for failures := 0; len(msgs) > 0; {
		time.Sleep(refresh) // a retry comes after the cooldown
		harness.Must(t, stream.Purge(t.Context()))
		confirmed := len(slices.DeleteFunc(tr.Send(t.Context(), msgs), func(err error) bool { return err != nil }))
		if msgs = msgs[confirmed:]; confirmed == 0 {
			failures++
		}
		if failures > 1 {
			t.Fatalf("%d messages make no progress, although the stream was emptied", len(msgs))
		}
	}
	harness.Must(t, stream.Purge(t.Context()))
	wantRunResults(t, tr.Send(t.Context(), keyRun(10)), 10, false)
	if last, err := stream.GetLastMsgForSubject(t.Context(), "gocap.order.placed"); err != nil || last.Header.Get("Nats-Batch-Id") == "" {
		t.Errorf("batches have not resumed: %v, %v", last, err)
	}
}

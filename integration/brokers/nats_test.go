package brokers

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"github.com/nats-io/jwt/v2"
	"github.com/nats-io/nats-server/v2/server"
	natsgo "github.com/nats-io/nats.go"
	"github.com/nats-io/nats.go/jetstream"
	"github.com/nats-io/nkeys"

	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/nats"
)

// startNATS embeds a server, because distributions ship versions that are too old.
func startNATS(t *testing.T, change func(*server.Options)) *server.Server {
	t.Helper()
	testenv.Slow(t)
	opts := &server.Options{Host: "127.0.0.1", Port: server.RANDOM_PORT, JetStream: true, StoreDir: t.TempDir(), NoSigs: true}
	if change != nil {
		change(opts)
	}
	s, err := server.NewServer(opts)
	harness.Must(t, err)
	s.Start()
	t.Cleanup(func() { s.Shutdown(); s.WaitForShutdown() })
	if !s.ReadyForConnections(testwait.Timeout) {
		t.Fatal("the NATS server did not start")
	}
	return s
}

func natsConfig(t *testing.T) (nats.Config, jetstream.JetStream) {
	t.Helper()
	url := startNATS(t, nil).ClientURL()
	return nats.Config{URL: url, AllowLoss: true, RefreshInterval: refresh / 2}, natsClient(t, url)
}

func natsClient(t *testing.T, url string) jetstream.JetStream {
	t.Helper()
	conn, err := natsgo.Connect(url, natsgo.Timeout(testwait.Timeout), natsgo.ReconnectWait(refresh))
	harness.Must(t, err)
	t.Cleanup(conn.Close)
	js, err := jetstream.New(conn)
	harness.Must(t, err)
	return js
}

func natsLayout() layout {
	return layout{"nats", func(t *testing.T) func(*network) adapter {
		t.Helper()
		url := startNATS(t, nil).ClientURL()
		return func(n *network) adapter {
			return closing(t, nats.New(nats.Config{URL: url, AllowLoss: true, AckWait: lease, Options: []natsgo.Option{natsgo.SetCustomDialer(n)}}))
		}
	}}
}

func TestNATSTLSAndPassword(t *testing.T) {
	t.Parallel()
	serverTLS, clientTLS := certificates()
	s := startNATS(t, func(o *server.Options) {
		o.TLSConfig, o.TLSTimeout, o.Username, o.Password = serverTLS, 30, "app", secret
	})
	open := func(password string, opts ...natsgo.Option) adapter {
		return nats.New(nats.Config{URL: fmt.Sprintf(" tls://app:%s@%s\n", password, s.Addr()), AllowLoss: true, Options: append(opts, natsgo.Timeout(testwait.Timeout))})
	}
	roundTrip(t, open(secret, natsgo.Secure(clientTLS)))
	wantRefusal(t, open(secret+"x", natsgo.Secure(clientTLS)), "uthorization")
	wantRefusal(t, open(secret), "certificate")
}

func TestNATSCredentialsFile(t *testing.T) {
	t.Parallel()
	newKey := func(kind nkeys.PrefixByte) (nkeys.KeyPair, string) {
		pair, err := nkeys.CreatePair(kind)
		harness.Must(t, err)
		public, err := pair.PublicKey()
		harness.Must(t, err)
		return pair, public
	}
	sign := func(claims jwt.Claims, issuer nkeys.KeyPair) string {
		token, err := claims.Encode(issuer)
		harness.Must(t, err)
		return token
	}
	operator, operatorID := newKey(nkeys.PrefixByteOperator)
	_, systemID := newKey(nkeys.PrefixByteAccount)
	account, accountID := newKey(nkeys.PrefixByteAccount)
	user, userID := newKey(nkeys.PrefixByteUser)
	claims, accounts := jwt.NewAccountClaims(accountID), new(server.MemAccResolver)
	claims.Limits.DiskStorage = jwt.NoLimit
	harness.Must(t, accounts.Store(accountID, sign(claims, operator)))
	harness.Must(t, accounts.Store(systemID, sign(jwt.NewAccountClaims(systemID), operator)))
	url := startNATS(t, func(o *server.Options) {
		o.TrustedKeys, o.AccountResolver, o.SystemAccount, o.AuthTimeout = []string{operatorID}, accounts, systemID, 30
	}).ClientURL()

	seed, err := user.Seed()
	harness.Must(t, err)
	credentials, err := jwt.FormatUserConfig(sign(jwt.NewUserClaims(userID), account), seed)
	harness.Must(t, err)
	file := filepath.Join(t.TempDir(), "app.creds")
	harness.Must(t, os.WriteFile(file, credentials, 0o600))

	patient := natsgo.Timeout(testwait.Timeout)
	roundTrip(t, nats.New(nats.Config{URL: url, AllowLoss: true, Options: []natsgo.Option{patient, natsgo.UserCredentials(file)}}))
	wantRefusal(t, nats.New(nats.Config{URL: url, AllowLoss: true, Options: []natsgo.Option{patient}}), "uthorization")
	wantRefusal(t, nats.New(nats.Config{URL: url, AllowLoss: true, Options: []natsgo.Option{natsgo.UserCredentials(file + ".missing")}}), "app.creds.missing")
}

func TestNATSUnsupportedServers(t *testing.T) {
	t.Parallel()
	wantRefusal(t, nats.New(nats.Config{URL: startNATS(t, func(o *server.Options) { o.JetStream = false }).ClientURL(), AllowLoss: true}), "jetstream not enabled")
	wantRefusal(t, nats.New(nats.Config{URL: startNATS(t, nil).ClientURL(), Replicas: 3}), "replicas")
	old := natsgo.SetCustomDialer(rewriter{`"version":"` + server.VERSION[:4], `"version":"2.09`})
	wantRefusal(t, nats.New(nats.Config{URL: startNATS(t, nil).ClientURL(), AllowLoss: true, Options: []natsgo.Option{old}}), "2.10 or newer")
}

// rewriter dials connections that replace a text from the server with one of the same length.
type rewriter struct{ from, to string }

func (r rewriter) Dial(kind, addr string) (net.Conn, error) {
	conn, err := net.Dial(kind, addr)
	return rewrittenConn{conn, r}, err
}

type rewrittenConn struct {
	net.Conn
	rewriter
}

func (c rewrittenConn) Read(p []byte) (int, error) {
	n, err := c.Conn.Read(p)
	return copy(p, strings.ReplaceAll(string(p[:n]), c.from, c.to)), err
}

// The stream is the one that a .NET CAP subscriber creates.
func TestNATSWithPlainClient(t *testing.T) {
	t.Parallel()
	cfg, js := natsConfig(t)
	cfg.Stream, cfg.Subjects = "order", []string{"order.>"}
	stream, err := js.CreateStream(t.Context(), jetstream.StreamConfig{Name: "order", Subjects: []string{"order.placed"}, Storage: jetstream.MemoryStorage})
	harness.Must(t, err)
	tr := closing(t, nats.New(cfg))
	ours := newMessage("order.placed", "ours")
	if errs := tr.Send(t.Context(), []*transport.Message{ours, newMessage("user.created", "")}); errs[0] != nil || !errors.Is(errs[1], transport.ErrUnroutable) {
		t.Fatalf("Send returned %v", errs)
	}
	raw, err := stream.GetLastMsgForSubject(t.Context(), "order.placed")
	harness.Must(t, err)
	if string(raw.Data) != `"ours"` || raw.Header.Get("cap-msg-id") != ours.ID || raw.Header.Get("cap-msg-name") != "order.placed" {
		t.Errorf("stored %+v", raw)
	}
	for _, header := range []natsgo.Header{nil, {"cap-msg-id": {"41", "42"}, "Nats-Msg-Id": {"42"}, "cap-callback-name": {""}}} {
		_, err := js.PublishMsg(t.Context(), &natsgo.Msg{Subject: "order.placed", Header: header, Data: fmt.Appendf(nil, `"%d headers"`, len(header))})
		harness.Must(t, err)
	}
	if got := peek(t, tr, "order.placed", 3); !strings.HasPrefix(got[1].ID, "order/2/") || got[2].ID != "42" {
		t.Errorf("received %+v and %+v", got[1], got[2])
	}
	bus, seen := listen(t, tr, "order.placed", subscribe.Ordered())
	seen.WaitFor(t, []string{"ours", "0 headers", "3 headers"})
	wantNote(t, bus, "memory storage")
	if h := bus.Health(t.Context()); !mentions(h.Settings, "has one replica") {
		t.Errorf("the settings are %q, and the notes %q", h.Settings, h.Notes)
	}
	if err := tr.Declare(t.Context(), transport.Source{Group: "g", Topics: []string{"user.*"}}); err == nil || errors.Is(err, transport.ErrUnavailable) {
		t.Errorf("Declare of a topic outside the stream returned %v", err)
	}
}

func TestNATSTrimsOnlyAcknowledged(t *testing.T) {
	t.Parallel()
	cfg, js := natsConfig(t)
	cfg.Retention = time.Millisecond
	tr := closing(t, nats.New(cfg))
	declare(t, tr, "paused", "*.paid")
	_, err := js.CreateConsumer(t.Context(), "gocap", jetstream.ConsumerConfig{Durable: "foreign", FilterSubject: "gocap.order.shipped"})
	harness.Must(t, err)
	for _, topic := range []string{"order.placed", "order.paid", "order.shipped", "no.group", "order.placed"} {
		send(t, tr, topic, topic)
	}
	bus, _ := listen(t, tr, "order.*")
	stream, err := js.Stream(t.Context(), "gocap")
	harness.Must(t, err)
	testwait.Eventually(t, "only order.placed is trimmed", func() bool {
		info, err := stream.Info(t.Context(), jetstream.WithSubjectFilter(">"))
		return err == nil && info.State.Msgs == 3 && info.State.Subjects["gocap.order.placed"] == 0
	})
	_, seen := listen(t, tr, "*.paid", subscribe.Group("paused"))
	seen.Wait(t, 1)
	if h := bus.Health(t.Context()); mentions(h.Reasons, "deleted") {
		t.Errorf("trimming was reported as a loss: %q", h.Reasons)
	}
}

func TestNATSReportsLoss(t *testing.T) {
	t.Parallel()
	cfg, js := natsConfig(t)
	limited := jetstream.StreamConfig{Name: "gocap", Subjects: []string{"gocap.>"}, MaxMsgs: 1}
	_, err := js.CreateStream(t.Context(), limited)
	harness.Must(t, err)
	tr := closing(t, nats.New(cfg))
	declare(t, tr, "g", "order.placed")
	send(t, tr, "order.placed", "deleted", "kept")
	bus, seen := listen(t, tr, "order.placed")
	seen.WaitFor(t, []string{"kept"})
	wantReason(t, bus, "group g.v1 may not have received")
	wantNote(t, bus, "discard policy")

	limited.Discard = jetstream.DiscardNew
	_, err = js.UpdateStream(t.Context(), limited)
	harness.Must(t, err)
	if err := tr.Send(t.Context(), []*transport.Message{newMessage("order.placed", "")})[0]; !errors.Is(err, transport.ErrBusy) {
		t.Errorf("Send to a full stream returned %v", err)
	}

	deleted := time.Now()
	harness.Must(t, js.DeleteStream(t.Context(), "gocap"))
	send(t, tr, "order.placed", "recreated")
	seen.WaitFor(t, []string{"recreated"})
	wantReason(t, bus, "was deleted")
	stream, err := js.Stream(t.Context(), "gocap")
	harness.Must(t, err)
	if gap := stream.CachedInfo().Created.Sub(deleted); gap < time.Second {
		t.Errorf("the stream was created again after %s, while the server may still have been deleting it", gap)
	}
}

// A stream that is created during a slow deletion adopts the old directory, and then loses it.
func TestNATSStreamDeletedDuringStart(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	s := startNATS(t, nil)
	cfg, js := nats.Config{URL: s.ClientURL(), AllowLoss: true, RefreshInterval: refresh}, natsClient(t, s.ClientURL())
	dir, saved := filepath.Join(s.StoreDir(), server.DEFAULT_GLOBAL_ACCOUNT, "streams", "gocap"), t.TempDir()
	send(t, closing(t, nats.New(cfg)), "order.old", "deleted")
	harness.Must(t, os.CopyFS(saved, os.DirFS(filepath.Join(dir, "msgs"))))
	harness.Must(t, js.DeleteStream(t.Context(), "gocap"))
	harness.Must(t, os.CopyFS(filepath.Join(dir, "msgs"), os.DirFS(saved)))
	_, seen := listen(t, closing(t, nats.New(cfg)), "order.placed")
	harness.Must(t, os.Rename(dir, filepath.Join(saved, "deleted")))

	want := []string{"a", "b", "c"}
	harness.Concurrently(len(want), len(want), func(i int) {
		tr := closing(t, nats.New(cfg))
		if !testwait.NewBudget(testwait.Timeout).Poll(func() bool {
			ctx, cancel := context.WithTimeout(t.Context(), 2*time.Second)
			defer cancel()
			return tr.Send(ctx, []*transport.Message{newMessage("order.placed", want[i])})[0] == nil
		}) {
			t.Error("the stream confirms nothing")
		}
	})
	seen.WaitFor(t, want)
	if _, err := os.Stat(filepath.Join(dir, server.JetStreamMetaFile)); err != nil {
		t.Errorf("the stream would not survive a restart: %v", err)
	}
}

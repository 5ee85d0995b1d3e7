package brokers

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"errors"
	"io"
	"net"
	"net/http"
	"net/url"
	"os"
	"path/filepath"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/nats-io/nats-server/v2/server"
	natsgo "github.com/nats-io/nats.go"
	amqp091 "github.com/rabbitmq/amqp091-go"
	goredis "github.com/redis/go-redis/v9"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"github.com/capbus/gocap/integration/internal/awssim"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/kafka"
	"github.com/capbus/gocap/transport/nats"
	"github.com/capbus/gocap/transport/rabbitmq"
	"github.com/capbus/gocap/transport/redis"
	"github.com/capbus/gocap/transport/sqs"
)

const certificateRole = "certified"

func newClientCertificate(t *testing.T) *tls.Certificate {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	harness.Must(t, err)
	template := &x509.Certificate{Subject: pkix.Name{CommonName: certificateRole}, NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(24 * time.Hour)}
	der, err := x509.CreateCertificate(rand.Reader, template, template, key.Public(), key)
	harness.Must(t, err)
	leaf, err := x509.ParseCertificate(der)
	harness.Must(t, err)
	return &tls.Certificate{Certificate: [][]byte{der}, PrivateKey: key, Leaf: leaf}
}

// mutualTLS has the settings of a server that accepts one client certificate at a time, and of its clients.
type mutualTLS struct {
	t              *testing.T
	server, client *tls.Config
	dir            string // has ca.pem, and client.pem with the presented certificate and its key

	accepted, presented atomic.Pointer[tls.Certificate]
	refusals, logins    atomic.Int64
	link                network // the server's connections
}

func newMutualTLS(t *testing.T) *mutualTLS {
	t.Helper()
	m := &mutualTLS{t: t, dir: t.TempDir()}
	m.server, m.client = certificates()
	m.server.ClientAuth = tls.RequireAnyClientCert
	m.server.VerifyConnection = func(s tls.ConnectionState) error {
		if len(s.PeerCertificates) == 0 || !s.PeerCertificates[0].Equal(m.accepted.Load().Leaf) {
			m.refusals.Add(1)
			return errors.New("the certificate was revoked")
		}
		return nil
	}
	m.server.GetConfigForClient = func(hello *tls.ClientHelloInfo) (unchanged *tls.Config, _ error) {
		m.link.mu.Lock()
		defer m.link.mu.Unlock()
		m.link.conns = append(m.link.conns, hello.Conn)
		return unchanged, nil
	}
	m.client.GetClientCertificate = func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return m.presented.Load(), nil }
	m.write("ca.pem", &pem.Block{Type: "CERTIFICATE", Bytes: m.server.Certificates[0].Certificate[0]})
	m.revoke()
	m.renew()
	return m
}

func (m *mutualTLS) write(name string, blocks ...*pem.Block) {
	var text []byte
	for _, block := range blocks {
		text = append(text, pem.EncodeToMemory(block)...)
	}
	harness.Must(m.t, os.WriteFile(m.file("new"), text, 0o600))
	harness.Must(m.t, os.Rename(m.file("new"), m.file(name)))
}

func (m *mutualTLS) file(name string) string { return filepath.Join(m.dir, name) }

// revoke makes the server demand a new certificate.
func (m *mutualTLS) revoke() {
	m.accepted.Store(newClientCertificate(m.t))
	m.link.cut(false)
}

// renew gives the clients the certificate that the server accepts.
func (m *mutualTLS) renew() {
	cert := m.accepted.Load()
	key, err := x509.MarshalPKCS8PrivateKey(cert.PrivateKey)
	harness.Must(m.t, err)
	m.write("client.pem", &pem.Block{Type: "CERTIFICATE", Bytes: cert.Leaf.Raw}, &pem.Block{Type: "PRIVATE KEY", Bytes: key})
	m.presented.Store(cert)
}

// login returns a credentials hook whose calls are counted.
func (m *mutualTLS) login(user, password string) func() (string, string) {
	return func() (string, string) {
		m.logins.Add(1)
		return user, password
	}
}

// proxy returns an address that ends TLS in front of a server.
func (m *mutualTLS) proxy(addr string) string {
	l, err := tls.Listen("tcp", "127.0.0.1:0", m.server)
	harness.Must(m.t, err)
	ctx, cancel := context.WithCancel(context.WithoutCancel(m.t.Context())) // cleanups still use it
	var all sync.WaitGroup
	relay := func(client net.Conn) {
		ctx, end := context.WithCancel(ctx)
		defer end()
		context.AfterFunc(ctx, func() { _ = client.Close() })
		backend, err := new(net.Dialer).DialContext(ctx, "tcp", addr)
		if err != nil {
			return
		}
		context.AfterFunc(ctx, func() { _ = backend.Close() })
		all.Go(func() { _, _ = io.Copy(backend, client); end() })
		_, _ = io.Copy(client, backend)
	}
	all.Go(func() {
		for client, err := l.Accept(); err == nil; client, err = l.Accept() {
			all.Go(func() { relay(client) })
		}
	})
	m.t.Cleanup(func() {
		harness.Must(m.t, l.Close())
		cancel()
		all.Wait()
	})
	return l.Addr().String()
}

// Each transport also has a hook for its credentials, which must not displace the certificate.
func TestClientCertificate(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	clients := map[string]func(*mutualTLS) transport.Transport{
		"kafka": (*mutualTLS).kafka, "nats": (*mutualTLS).nats, "redis": (*mutualTLS).redis, "sqs": (*mutualTLS).sqs,
		"rabbitmq": func(m *mutualTLS) transport.Transport { return m.rabbit(m.client, nil) },
		"rabbitmq-config-and-files": func(m *mutualTLS) transport.Transport {
			return m.rabbit(&tls.Config{MinVersion: tls.VersionTLS13}, m.files())
		},
		"rabbitmq-files": func(m *mutualTLS) transport.Transport {
			return m.rabbit(nil, m.files())
		},
	}
	for name, open := range clients {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			testCertificateRotation(t, open)
		})
	}
}

func testCertificateRotation(t *testing.T, open func(*mutualTLS) transport.Transport) {
	t.Helper()
	m := newMutualTLS(t)
	var seen harness.Journal
	bus := harness.Start(t, newBus(t, open(m), parcels("g", &seen)))
	want := publishParcels(t, bus, "a", 3, 100)
	seen.WaitFor(t, want)
	waitSent(t, bus)

	m.revoke()
	want = append(want, publishParcels(t, bus, "b", 3, 100)...)
	testwait.Eventually(t, "the old certificate is refused", func() bool { return m.refusals.Load() > 1 })
	m.logins.Store(0)
	m.renew()
	seen.WaitFor(t, want)
	waitSent(t, bus)
	seen.Exactly(t, want)
	if m.logins.Load() == 0 {
		t.Error("the new connections did not ask for credentials")
	}
}

func (m *mutualTLS) kafka() transport.Transport {
	addr := startKafka(m.t, kfake.TLS(m.server), kfake.EnableSASL(), kfake.Superuser("SCRAM-SHA-256", "app", secret)).ListenAddrs()[0]
	login := kgo.SASL(scram.Sha256(func(context.Context) (a scram.Auth, _ error) {
		a.User, a.Pass = m.login("app", secret)()
		return a, nil
	}))
	return closing(m.t, kafka.New(kafka.Config{Brokers: addr, Topic: "all", Partitions: 1, Options: []kgo.Opt{kgo.DialTLSConfig(m.client), login}}))
}

func (m *mutualTLS) nats() transport.Transport {
	node := startNATS(m.t, func(o *server.Options) {
		o.TLSConfig, o.TLSTimeout, o.AuthTimeout, o.Username, o.Password = m.server, 30, 30, "app", secret
	})
	return closing(m.t, nats.New(nats.Config{URL: node.ClientURL(), AllowLoss: true, AckWait: lease, Options: []natsgo.Option{
		natsgo.RootCAs(m.file("ca.pem")), natsgo.ClientCert(m.file("client.pem"), m.file("client.pem")), natsgo.UserInfoHandler(m.login("app", secret)),
	}}))
}

func (m *mutualTLS) redis() transport.Transport {
	addr := m.proxy(runRedis(m.t, "port", "requirepass "+firstPassword))
	return closing(m.t, redis.New(redis.Config{Lease: lease, Options: &goredis.UniversalOptions{
		Addrs: []string{addr}, TLSConfig: m.client, CredentialsProvider: m.login("default", firstPassword),
	}}))
}

func (m *mutualTLS) files() url.Values {
	return url.Values{"cacertfile": {m.file("ca.pem")}, "certfile": {m.file("client.pem")}, "keyfile": {m.file("client.pem")}}
}

func (m *mutualTLS) rabbit(client *tls.Config, query url.Values) transport.Transport {
	cfg := rabbitConfig(m.t)
	u, err := url.Parse(cfg.URL)
	harness.Must(m.t, err)
	password, _ := u.User.Password()
	cfg.AMQP.Connection.AmqpConfig = &amqp091.Config{SASL: []amqp091.Authentication{plainLogin(m.login(u.User.Username(), password))}}
	u.Scheme, u.User, u.Host, u.RawQuery = "amqps", nil, m.proxy(u.Host), query.Encode()
	cfg.URL, cfg.TLS = u.String(), client
	tr := rabbitmq.New(cfg)
	m.t.Cleanup(func() { harness.Must(m.t, tr.Close()) })
	return tr
}

// AWS asks for no certificate, but a gateway in front of it can.
func (m *mutualTLS) sqs() transport.Transport {
	u, err := url.Parse(awssim.Start(m.t).URL)
	harness.Must(m.t, err)
	addr := m.proxy(u.Host)
	cfg := awssim.Config("https://"+addr, "", func(ctx context.Context, kind, _ string) (net.Conn, error) {
		return new(net.Dialer).DialContext(ctx, kind, addr)
	})
	cfg.HTTPClient.(*http.Client).Transport.(*http.Transport).TLSClientConfig = m.client
	cfg.Credentials = aws.CredentialsProviderFunc(func(context.Context) (c aws.Credentials, _ error) {
		c.AccessKeyID, c.SecretAccessKey = m.login("test", "test")()
		return c, nil
	})
	return closing(m.t, sqs.New(sqs.Config{AWS: cfg, Account: awssim.Account, Prefix: uniqueName(), Topic: "all", Lease: 3 * time.Second}))
}

package rabbitmq_test

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"math/big"
	"net"
	"path/filepath"
	"sync/atomic"
	"testing"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	wmamqp "github.com/ThreeDotsLabs/watermill-amqp/v3/pkg/amqp"
	amqp091 "github.com/rabbitmq/amqp091-go"

	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/rabbitmq"
)

// TestHostsAreTriedInTurn: of a cluster whose first node is unavailable.
func TestHostsAreTriedInTurn(t *testing.T) {
	t.Parallel()
	down := []string{closedPort(t), closedPort(t)}
	must(t, open(t, rabbitmq.Config{URL: urlAt(t, down[0]), Hosts: []string{down[1], brokerHost(t)}}).Check(t.Context()))
	wantError(t, open(t, rabbitmq.Config{URL: urlAt(t, down[0]), Hosts: down[1:]}).Check(t.Context()), transport.ErrUnavailable, down...)
}

// counting returns settings that count the connections.
func counting(dials *atomic.Int32) wmamqp.ConnectionConfig {
	return wmamqp.ConnectionConfig{AmqpConfig: &amqp091.Config{Dial: func(network, addr string) (net.Conn, error) {
		dials.Add(1)
		return net.Dial(network, addr)
	}}}
}

// TestTwoConnections, however many groups receive and Sends run.
func TestTwoConnections(t *testing.T) {
	t.Parallel()
	var dials atomic.Int32
	tr := open(t, rabbitmq.Config{AMQP: wmamqp.Config{Connection: counting(&dials)}})
	for range 10 {
		receive(t, tr, transport.Source{Group: newName(), Topics: []string{"a"}})
	}
	done := make(chan []error)
	for range 20 {
		go func() { done <- tr.Send(t.Context(), []*transport.Message{message("a", "")}) }()
	}
	for range 20 {
		stored(t, <-done)
	}
	if n := dials.Load(); n != 2 {
		t.Errorf("%d connections were made, want 2", n)
	}
}

// TestCallsToHangingBrokerTimeOut: every call ends, and a time-out is distinguished
// from a context that has ended.
func TestCallsToHangingBrokerTimeOut(t *testing.T) {
	t.Parallel()
	c, address := proxied(t)
	tr := open(t, rabbitmq.Config{URL: address, ConfirmTimeout: time.Second})
	src := transport.Source{Group: newName(), Topics: []string{"a"}, Window: 1}
	must(t, tr.Declare(t.Context(), src)) // no receiver: the test is about requests
	testwait.Eventually(t, "a message is stored", func() bool { return tr.Send(t.Context(), []*transport.Message{message("a", "")})[0] == nil })
	c.Swallow()
	wantError(t, tr.Send(t.Context(), []*transport.Message{message("a", "")})[0], transport.ErrBusy)
	ctx, cancel := context.WithTimeoutCause(t.Context(), 100*time.Millisecond, errGaveUp)
	defer cancel()
	for name, call := range map[string]func() error{
		"send":    func() error { return tr.Send(ctx, []*transport.Message{message("a", "")})[0] },
		"check":   func() error { return tr.Check(ctx) },
		"declare": func() error { return tr.Declare(ctx, src) },
	} {
		if err := call(); !errors.Is(err, transport.ErrUnavailable) || !errors.Is(err, errGaveUp) {
			t.Errorf("%s: %v, want ErrUnavailable with the cause of its context", name, err)
		}
	}
	must(t, testwait.Call(t, "Close", tr.Close))
}

// TestTLS against a node of the test's own.
func TestTLS(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	port := fmt.Sprint(testenv.FreePort(t))
	certs := t.TempDir()
	pool := certificate(t, certs)
	n := newNode(t,
		"listeners.ssl.default = 127.0.0.1:"+port,
		"ssl_options.certfile = "+filepath.Join(certs, "cert.pem"), "ssl_options.keyfile = "+filepath.Join(certs, "key.pem"),
		"ssl_options.cacertfile = "+filepath.Join(certs, "cert.pem"), "ssl_options.verify = verify_none",
	)
	n.start()
	url := "amqps://127.0.0.1:" + port + "/"
	tr := onNode(t, n, rabbitmq.Config{URL: url, TLS: &tls.Config{RootCAs: pool, MinVersion: tls.VersionTLS12}})
	f := newTraffic(t, tr)
	f.send(200, 50)
	f.complete()
	f.stop()
	stranger := onNode(t, n, rabbitmq.Config{URL: url})
	wantError(t, stranger.Check(t.Context()), transport.ErrUnavailable, "certificate")
}

// certificate writes one for 127.0.0.1, and its key.
func certificate(t *testing.T, dir string) *x509.CertPool {
	t.Helper()
	key, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	must(t, err)
	template := &x509.Certificate{
		SerialNumber: big.NewInt(1), NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(time.Hour),
		IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)}, IsCA: true, BasicConstraintsValid: true,
		KeyUsage: x509.KeyUsageDigitalSignature | x509.KeyUsageCertSign,
	}
	der, err := x509.CreateCertificate(rand.Reader, template, template, &key.PublicKey, key)
	must(t, err)
	secret, err := x509.MarshalPKCS8PrivateKey(key)
	must(t, err)
	cert := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der})
	write(t, filepath.Join(dir, "cert.pem"), string(cert))
	write(t, filepath.Join(dir, "key.pem"), string(pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: secret})))
	pool := x509.NewCertPool()
	pool.AppendCertsFromPEM(cert)
	return pool
}

// stuck is a TopologyBuilder that hangs for one group, as a queue does whose nodes
// have no leader.
type stuck struct {
	wmamqp.DefaultTopologyBuilder

	queue string
	until chan struct{}
}

func (s *stuck) BuildTopology(ch *amqp091.Channel, p wmamqp.BuildTopologyParams, c wmamqp.Config, l watermill.LoggerAdapter) error {
	if p.QueueName == s.queue {
		<-s.until
	}
	return s.DefaultTopologyBuilder.BuildTopology(ch, p, c, l)
}

// TestOneQueueThatHangs does not take the connection from the others.
func TestOneQueueThatHangs(t *testing.T) {
	t.Parallel()
	s := &stuck{queue: newName(), until: make(chan struct{})}
	var dials atomic.Int32
	tr := open(t, rabbitmq.Config{AMQP: wmamqp.Config{Connection: counting(&dials), TopologyBuilder: s}})
	t.Cleanup(func() { close(s.until) })
	other := receive(t, tr, transport.Source{Group: newName(), Topics: []string{"a"}})
	for range 3 {
		ctx, cancel := context.WithTimeoutCause(t.Context(), 50*time.Millisecond, errGaveUp)
		err := tr.Declare(ctx, transport.Source{Group: s.queue, Topics: []string{"b"}})
		wantError(t, err, transport.ErrUnavailable, errGaveUp.Error())
		cancel()
		stored(t, tr.Send(t.Context(), []*transport.Message{message("a", "")}))
		other.nextAcked()
	}
	if n := dials.Load(); n != 2 {
		t.Errorf("%d connections were made, want 2", n)
	}
}

//go:build pulsar

package brokers

import (
	"context"
	"crypto/hmac"
	"crypto/rand"
	"crypto/sha256"
	"crypto/tls"
	"crypto/x509"
	"encoding/base64"
	"encoding/pem"
	"errors"
	"fmt"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"sync"
	"testing"
	"time"

	pulsargo "github.com/apache/pulsar-client-go/pulsar"
	pulsarlog "github.com/apache/pulsar-client-go/pulsar/log"

	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/transport/pulsar"
)

// pulsarNode is the broker that all tests share, because a start is costly. A client without a
// token may do anything there, and one with a token only what its role was granted. Its TLS ports
// require a client certificate.
type pulsarNode struct {
	testenv.Pulsar

	dir                 string
	secret              []byte // signs tokens
	tlsURL, tlsAdminURL string
	tls                 *tls.Config
}

var sharedPulsar struct { //nolint:gochecknoglobals // it outlives the test that starts it
	start sync.Once
	node  pulsarNode
	err   error
}

func stopPulsar() {
	node := sharedPulsar.node
	if node.Server != nil {
		harness.Check(errors.Join(node.Kill(), node.Remove()))
	}
	harness.Check(os.RemoveAll(node.dir))
}

func (n *pulsarNode) start(t *testing.T) (err error) {
	t.Helper()
	if n.dir, err = os.MkdirTemp("", "gocap-pulsar-"); err != nil { //nolint:usetesting // it outlives the test
		return err
	}
	serverTLS, clientTLS := certificates()
	key, err := x509.MarshalPKCS8PrivateKey(serverTLS.Certificates[0].PrivateKey)
	write := func(name, kind string, der []byte) string {
		path := filepath.Join(n.dir, name)
		err = errors.Join(err, os.WriteFile(path, pem.EncodeToMemory(&pem.Block{Type: kind, Bytes: der}), 0o600))
		return path
	}
	clientTLS.Certificates = []tls.Certificate{*newClientCertificate(t)}
	clientFile := write("client.pem", "CERTIFICATE", clientTLS.Certificates[0].Leaf.Raw)
	keyFile, certFile := write("key.pem", "PRIVATE KEY", key), write("cert.pem", "CERTIFICATE", serverTLS.Certificates[0].Certificate[0])
	if err != nil {
		return err
	}
	port, adminPort := testenv.FreePort(t), testenv.FreePort(t)
	n.secret, n.tls = []byte(rand.Text()+rand.Text()), clientTLS
	n.tlsURL, n.tlsAdminURL = fmt.Sprint("pulsar+ssl://127.0.0.1:", port), fmt.Sprint("https://127.0.0.1:", adminPort)
	n.Pulsar, err = testenv.RunPulsar(context.WithoutCancel(t.Context()), n.dir, false,
		fmt.Sprint("brokerServicePortTls=", port), fmt.Sprint("webServicePortTls=", adminPort),
		"tlsKeyFilePath="+keyFile, "tlsCertificateFilePath="+certFile, "brokerClientTrustCertsFilePath="+certFile,
		"tlsTrustCertsFilePath="+clientFile, "tlsRequireTrustedClientCertOnConnect=true", "authenticationEnabled=true",
		"authenticationProviders=org.apache.pulsar.broker.authentication.AuthenticationProviderToken,org.apache.pulsar.broker.authentication.AuthenticationProviderTls",
		"tokenSecretKey=data:;base64,"+base64.StdEncoding.EncodeToString(n.secret), "authenticationRefreshCheckSeconds=1",
		"authorizationEnabled=true", "anonymousUserRole=admin", "superUserRoles=admin",
		"backlogQuotaCheckIntervalInSeconds=1")
	return err
}

// token returns a token of a role.
func (n pulsarNode) token(role string, expires time.Time) string {
	encode := base64.RawURLEncoding.EncodeToString
	text := encode([]byte(`{"alg":"HS256"}`)) + "." + encode(fmt.Appendf(nil, `{"sub":%q,"exp":%d}`, role, expires.Unix()))
	mac := hmac.New(sha256.New, n.secret)
	mac.Write([]byte(text))
	return text + "." + encode(mac.Sum(nil))
}

// pulsarSpace is an empty namespace.
type pulsarSpace struct {
	pulsarNode

	t    *testing.T
	name string
}

func newPulsarSpace(t *testing.T) pulsarSpace {
	t.Helper()
	testenv.NeedPulsar(t)
	sharedPulsar.start.Do(func() { sharedPulsar.err = sharedPulsar.node.start(t) })
	harness.Must(t, sharedPulsar.err)
	name, err := sharedPulsar.node.CreateNamespace(t.Context(), uniqueName())
	harness.Must(t, err)
	return pulsarSpace{sharedPulsar.node, t, name}
}

// open returns a transport whose connections pass through a network, if one is given.
func (s pulsarSpace) open(n *network, cfg pulsar.Config) adapter {
	addr, adminAddr := s.Addr, s.AdminAddr
	if n != nil {
		addr = harness.PulsarProxy(s.t, s.Pulsar, n.dial)
		adminAddr = addr
	}
	if cfg.Namespace, cfg.Destination = s.name, s.name; cfg.URL == "" {
		cfg.URL = "pulsar://" + addr
	}
	if cfg.AdminURL == "" && !cfg.WithoutAdmin {
		cfg.AdminURL = "http://" + adminAddr
	}
	return closing(s.t, pulsar.New(cfg))
}

// as returns the settings of a role that connects with TLS.
func (s pulsarSpace) as(role string) pulsar.Config {
	return pulsar.Config{URL: s.tlsURL, AdminURL: s.tlsAdminURL, TLS: s.tls, Token: func() (string, error) {
		return s.token(role, time.Now().Add(time.Hour)), nil
	}}
}

func (s pulsarSpace) admin(method, path, body string) string {
	s.t.Helper()
	answer, err := s.Admin(s.t.Context(), method, path, body)
	harness.Must(s.t, err)
	return answer
}

// set changes a policy of the namespace.
func (s pulsarSpace) set(policy, body string) {
	s.t.Helper()
	s.admin(http.MethodPost, "namespaces/"+s.name+"/"+policy, body)
}

func (s pulsarSpace) grant(role, action string) {
	s.t.Helper()
	s.set("permissions/"+role, `["`+action+`"]`)
}

// onTopic makes a request to a path that starts with the name of a topic.
func (s pulsarSpace) onTopic(method, path, body string) string {
	s.t.Helper()
	return s.admin(method, "persistent/"+s.name+"/"+path, body)
}

// client is independent of the transport.
func (s pulsarSpace) client() pulsargo.Client {
	s.t.Helper()
	client, err := pulsargo.NewClient(pulsargo.ClientOptions{URL: s.DSN, Logger: pulsarlog.NewLoggerWithSlog(slog.New(slog.DiscardHandler))})
	harness.Must(s.t, err)
	s.t.Cleanup(client.Close)
	return client
}

// producer has the client's defaults.
func (s pulsarSpace) producer(topic string) pulsargo.Producer {
	s.t.Helper()
	producer, err := s.client().CreateProducer(pulsargo.ProducerOptions{Topic: s.name + "/" + topic})
	harness.Must(s.t, err)
	return producer
}

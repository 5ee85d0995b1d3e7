// Package rocketnode provides the RocketMQ broker that the tests of a package share, because a start
// is costly. It has access control, and accepts connections with and without TLS.
package rocketnode

import (
	"context"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"errors"
	"net/http/httptest"
	"os"
	"path/filepath"
	"strings"
	"sync"
	"testing"

	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/remoting"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
)

// The administrator of the shared node. Users start with the same password.
const (
	Admin    = "administrator"
	Password = "first-password"
)

// Requests that only an operator makes.
const (
	UpdateSettings remoting.Code = 25
	UpdateTopic    remoting.Code = 17
	DeleteValue    remoting.Code = 102
	UpdateGroup    remoting.Code = 200
	DeleteTopic    remoting.Code = 215
	ResetOffsets   remoting.Code = 222
	DeleteExpired  remoting.Code = 329
	createUser     remoting.Code = 3001
	updateUser     remoting.Code = 3002
	createACL      remoting.Code = 3006
)

// Node is a name server with its brokers.
type Node struct {
	*testenv.RocketMQ

	TLS *tls.Config // for clients
}

var shared struct { //nolint:gochecknoglobals // it outlives the test that starts it
	start sync.Once
	dir   string
	node  Node
	err   error
}

// Shared returns the shared node. TestMain must call Stop.
func Shared(tb testing.TB) Node {
	tb.Helper()
	testenv.NeedRocketMQ(tb)
	shared.start.Do(func() { shared.err = start(context.WithoutCancel(tb.Context())) })
	harness.Must(tb, shared.err)
	return shared.node
}

// Stop removes the shared node, if a test has started it.
func Stop() {
	if shared.node.RocketMQ != nil {
		harness.Check(shared.node.Remove())
	}
	harness.Check(os.RemoveAll(shared.dir))
}

func start(ctx context.Context) (err error) {
	if shared.dir, err = os.MkdirTemp("", "gocap-rocketmq-"); err != nil {
		return err
	}
	source := httptest.NewTLSServer(nil) // its certificate is for 127.0.0.1
	source.Close()
	shared.node.TLS = &tls.Config{RootCAs: x509.NewCertPool(), MinVersion: tls.VersionTLS12}
	shared.node.TLS.RootCAs.AddCert(source.Certificate())
	key, err := x509.MarshalPKCS8PrivateKey(source.TLS.Certificates[0].PrivateKey)
	keyFile := filepath.Join(shared.dir, "key.pem")
	certFile := filepath.Join(shared.dir, "cert.pem")
	if err := errors.Join(
		err, os.WriteFile(keyFile, pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key}), 0o600),
		os.WriteFile(certFile, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: source.Certificate().Raw}), 0o600),
	); err != nil {
		return err
	}
	const auth = "org.apache.rocketmq.auth."
	shared.node.RocketMQ, err = testenv.RunRocketMQ(ctx, shared.dir, testenv.RocketMQOptions{
		JVM: []string{"-Dtls.test.mode.enable=false", "-Dtls.server.keyPath=" + keyFile, "-Dtls.server.certPath=" + certFile},
		Settings: []string{
			"authenticationEnabled=true", "authenticationMetadataProvider=" + auth + "authentication.provider.LocalAuthenticationMetadataProvider",
			"authorizationEnabled=true", "authorizationMetadataProvider=" + auth + "authorization.provider.LocalAuthorizationMetadataProvider",
			`initAuthenticationUser={"username":"` + Admin + `","password":"` + Password + `"}`,
			"messageDelayLevel=1s 1s 1s 1s",
			"timerWheelEnable=true", // otherwise the deletion of a topic fails
			"timerFlushIntervalMs=3600000",
		},
	})
	return err
}

// Name returns a new name for a topic, a group or a user.
func Name() string { return "t" + strings.ToLower(rand.Text()[:12]) }

// URL returns the node's address for a user.
func (n Node) URL(user string) string {
	return "rocketmq://" + user + ":" + Password + "@" + n.NameServer.Addr
}

// Connect returns the administrator's connection to a server.
func Connect(tb testing.TB, server *testenv.Server) *remoting.Conn {
	tb.Helper()
	conn, err := remoting.Dialer{Credentials: func(context.Context) (remoting.Credentials, error) {
		return remoting.Credentials{AccessKey: Admin, SecretKey: Password}, nil
	}}.Connect(tb.Context(), server.Addr)
	harness.Must(tb, err)
	tb.Cleanup(conn.Close)
	return conn
}

// Do makes an administrator's request to all brokers.
func (n Node) Do(tb testing.TB, code remoting.Code, fields remoting.Fields, body string) {
	tb.Helper()
	for _, broker := range n.Brokers {
		_, err := Connect(tb, broker).Call(tb.Context(), code, fields, []byte(body))
		harness.Must(tb, err)
	}
}

// CreateTopic creates a topic on all brokers, and returns its name.
func (n Node) CreateTopic(tb testing.TB, topic string, queues int) string {
	tb.Helper()
	for _, broker := range n.Brokers {
		harness.Must(tb, Connect(tb, broker).CreateTopic(tb.Context(), topic, queues))
	}
	n.AwaitBrokers(tb, topic, len(n.Brokers))
	return topic
}

// AwaitBrokers waits until the name server lists that many brokers for a topic.
func (n Node) AwaitBrokers(tb testing.TB, topic string, count int) {
	tb.Helper()
	conn := Connect(tb, n.NameServer)
	testwait.Eventually(tb, "the name server knows the topic's brokers", func() bool {
		brokers, err := conn.Route(tb.Context(), topic)
		return err == nil && len(brokers) == count
	})
}

// NewUser creates a user with permissions such as "Topic:orders Pub Sub", and returns its name.
func (n Node) NewUser(tb testing.TB, grants ...string) string {
	tb.Helper()
	user := Name()
	n.Do(tb, createUser, remoting.Fields{"username": user}, `{"userType":"Normal","password":"`+Password+`"}`)
	var entries []map[string]any
	for _, grant := range grants {
		words := strings.Fields(grant)
		entries = append(entries, map[string]any{"resource": words[0], "actions": words[1:], "decision": "Allow"})
	}
	acl, err := json.Marshal(map[string]any{"subject": "User:" + user, "policies": []any{map[string]any{"entries": entries}}})
	harness.Must(tb, err)
	n.Do(tb, createACL, remoting.Fields{"subject": "User:" + user}, string(acl))
	return user
}

// SetPassword changes a user's password.
func (n Node) SetPassword(tb testing.TB, user, password string) {
	tb.Helper()
	n.Do(tb, updateUser, remoting.Fields{"username": user}, `{"password":"`+password+`"}`)
}

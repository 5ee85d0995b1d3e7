package recovery

import (
	"context"
	"crypto/ecdsa"
	"crypto/elliptic"
	"crypto/rand"
	"crypto/tls"
	"crypto/x509"
	"crypto/x509/pkix"
	"encoding/pem"
	"net"
	"os"
	"path/filepath"
	"slices"
	"sync/atomic"
	"testing"
	"time"

	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo"
	"go.mongodb.org/mongo-driver/v2/mongo/options"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/storage/mongodb"
	"github.com/capbus/gocap/transport/memqueue"
	"github.com/capbus/gocap/transport/sqlqueue"
	"github.com/capbus/gocap/transport/sqlqueue/pgqueue"
)

func TestPasswordFileIsRotated(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	server := harness.StartPostgresWithLogin(t, "shop", "first")
	file := filepath.Join(t.TempDir(), "pgpass")
	harness.Must(t, os.WriteFile(file, []byte("*:*:*:shop:first\n"), 0o600))
	dsn := "postgres://shop@" + server.Addr + "/postgres?sslmode=disable&connect_timeout=60&passfile=" + file
	queue := sqlqueue.New(sqlqueue.Config{Driver: pgqueue.Driver(), DSN: dsn})
	t.Cleanup(func() { harness.Must(t, queue.Close()) })
	var seen harness.Journal
	bus := harness.StartBus(t, harness.OpenStore(t, "postgres", dsn, 0), queue, harness.WithSubscriptions(harness.Subscribe("t", seen.Handle)))
	seen.WaitFor(t, harness.PublishRange(t, bus, "t", 0, 3))

	harness.ExecPostgres(t, server.DSN, "ALTER ROLE shop PASSWORD 'second'")
	harness.Must(t, os.WriteFile(file, []byte("*:*:*:shop:second\n"), 0o600))
	harness.ExecPostgres(t, server.DSN, "SELECT pg_terminate_backend(pid, 60000) FROM pg_stat_activity WHERE usename = 'shop'")
	testwait.Eventually(t, "a message is published", func() bool { return bus.Publish(t.Context(), cap.NoTx, "t", "after") == nil })
	seen.WaitFor(t, []string{"after"})
}

// selfSigned returns a certificate for 127.0.0.1 and its key, as PEM.
func selfSigned(t *testing.T, name string) (certificate, key []byte) {
	t.Helper()
	private, err := ecdsa.GenerateKey(elliptic.P256(), rand.Reader)
	harness.Must(t, err)
	template := &x509.Certificate{
		Subject: pkix.Name{CommonName: name}, IPAddresses: []net.IP{net.IPv4(127, 0, 0, 1)},
		NotBefore: time.Now().Add(-time.Hour), NotAfter: time.Now().Add(time.Hour),
	}
	certificate, err = x509.CreateCertificate(rand.Reader, template, template, private.Public(), private)
	harness.Must(t, err)
	key, err = x509.MarshalPKCS8PrivateKey(private)
	harness.Must(t, err)
	return pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: certificate}), pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key})
}

func TestMongoDBCertificateIsRotated(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	serverFile, trustedFile := filepath.Join(t.TempDir(), "server.pem"), filepath.Join(t.TempDir(), "trusted.pem")
	serverCertificate, serverKey := selfSigned(t, "server")
	harness.Must(t, os.WriteFile(serverFile, slices.Concat(serverCertificate, serverKey), 0o600))
	var current atomic.Pointer[tls.Certificate]
	rotate := func() { // from its next start, the server trusts only the new certificate
		certificate, key := selfSigned(t, "shop")
		harness.Must(t, os.WriteFile(trustedFile, slices.Concat(serverCertificate, certificate), 0o600))
		pair, err := tls.X509KeyPair(certificate, key)
		harness.Must(t, err)
		current.Store(&pair)
	}
	rotate()
	server := testenv.StartMongoDBWithAuth(t, "--tlsMode=allowTLS", "--tlsCertificateKeyFile="+serverFile, "--tlsCAFile="+trustedFile)
	connect := func(opts *options.ClientOptions) *mongo.Client {
		client, err := mongo.Connect(opts)
		harness.Must(t, err)
		t.Cleanup(func() { harness.Must(t, client.Disconnect(context.WithoutCancel(t.Context()))) })
		return client
	}
	harness.Must(t, connect(options.Client().ApplyURI(server.DSN)).Database("$external").RunCommand(t.Context(), bson.D{
		{Key: "createUser", Value: "CN=shop"}, {Key: "roles", Value: bson.A{bson.M{"role": "readWrite", "db": "shop"}}},
	}).Err())
	secure := &tls.Config{
		RootCAs:              x509.NewCertPool(),
		GetClientCertificate: func(*tls.CertificateRequestInfo) (*tls.Certificate, error) { return current.Load(), nil },
	}
	secure.RootCAs.AppendCertsFromPEM(serverCertificate)
	client := connect(options.Client().SetHosts([]string{server.Addr}).SetDirect(true).SetTLSConfig(secure).
		SetAuth(options.Credential{AuthMechanism: "MONGODB-X509"}))
	var seen harness.Journal
	bus := harness.StartBus(t, mongodb.New(client.Database("shop"), mongodb.Config{}), memqueue.New(memqueue.Config{}),
		harness.WithSubscriptions(harness.Subscribe("t", seen.Handle)))
	seen.WaitFor(t, harness.PublishRange(t, bus, "t", 0, 3))

	rotate()
	harness.Must(t, server.Restart(t.Context()))
	testwait.Eventually(t, "a message is published", func() bool { return bus.Publish(t.Context(), cap.NoTx, "t", "after") == nil })
	seen.WaitFor(t, []string{"after"})
}

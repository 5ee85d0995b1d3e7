package recovery

import (
	"context"
	"crypto/tls"
	"crypto/x509"
	"io"
	"net"
	"net/url"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/go-sql-driver/mysql"
	"github.com/jackc/pgx/v5/pgxpool"
	"github.com/redis/go-redis/v9"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/idempotency"
	"github.com/capbus/gocap/idempotency/gormtracker"
	"github.com/capbus/gocap/idempotency/redistracker"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/storage/pgxstore"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/memqueue"
	"github.com/capbus/gocap/transport/sqlqueue"
	"github.com/capbus/gocap/transport/sqlqueue/mysqlqueue"
	"github.com/capbus/gocap/transport/sqlqueue/pgqueue"
)

// mutualTLS is one self-signed certificate, which both sides present and require.
type mutualTLS struct {
	file   string // the certificate and its key
	config atomic.Pointer[tls.Config]
}

func newMutualTLS(t *testing.T) *mutualTLS {
	t.Helper()
	m := &mutualTLS{file: filepath.Join(t.TempDir(), "shop.pem")}
	m.rotate(t)
	return m
}

func (m *mutualTLS) rotate(t *testing.T) {
	t.Helper()
	certificate, key := selfSigned(t, "shop")
	harness.Must(t, os.WriteFile(m.file, slices.Concat(key, certificate), 0o600))
	pair, err := tls.X509KeyPair(certificate, key)
	harness.Must(t, err)
	roots := x509.NewCertPool()
	roots.AddCert(pair.Leaf)
	m.config.Store(&tls.Config{Certificates: []tls.Certificate{pair}, RootCAs: roots, ClientCAs: roots, ClientAuth: tls.RequireAndVerifyClientCert})
}

// proxy returns the URL of a TLS proxy for a server's URL, with the given query.
func (m *mutualTLS) proxy(t *testing.T, server, query string) string {
	t.Helper()
	u, err := url.Parse(server)
	harness.Must(t, err)
	listener, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	harness.Must(t, err)
	var running sync.WaitGroup
	t.Cleanup(func() { harness.Must(t, listener.Close()); running.Wait() })
	running.Go(func() {
		for client, err := listener.Accept(); err == nil; client, err = listener.Accept() {
			running.Go(func() { m.forward(context.WithoutCancel(t.Context()), client, u) })
		}
	})
	front := *u
	front.Host, front.RawQuery = listener.Addr().String(), query
	return front.String()
}

func (m *mutualTLS) forward(ctx context.Context, client net.Conn, target *url.URL) {
	defer func() { _ = client.Close() }()
	if target.Scheme == "postgres" || target.Scheme == "postgresql" { // accept the SSLRequest; after an error, the handshake fails
		_, _ = io.CopyN(io.Discard, client, 8)
		_, _ = io.WriteString(client, "S")
	}
	server, err := new(net.Dialer).DialContext(ctx, "tcp", target.Host)
	if err != nil {
		return
	}
	secure := tls.Server(client, m.config.Load())
	var copying sync.WaitGroup
	for from, to := range map[net.Conn]net.Conn{secure: server, server: secure} {
		copying.Go(func() {
			_, _ = io.Copy(to, from)
			_ = to.Close()
		})
	}
	copying.Wait()
}

func (m *mutualTLS) postgres(t *testing.T, mode string) string {
	t.Helper()
	return m.proxy(t, harness.NewPostgres(t), "connect_timeout=60&sslmode="+mode+"&sslrootcert="+m.file+"&sslcert="+m.file+"&sslkey="+m.file)
}

func wantDelivery(t *testing.T, store storage.Storage, queue transport.Transport) {
	t.Helper()
	var seen harness.Journal
	bus := harness.StartBus(t, store, queue, harness.WithSubscriptions(harness.Subscribe("t", seen.Handle)))
	seen.WaitFor(t, harness.PublishRange(t, bus, "t", 0, 1))
}

func wantTracking(t *testing.T, tracker idempotency.Tracker) {
	t.Helper()
	key := cap.NewID()
	harness.Must(t, tracker.MarkAsProcessed(t.Context(), key))
	if found, err := tracker.HasProcessed(t.Context(), key); err != nil || !found {
		t.Errorf("the key is found: %t, %v", found, err)
	}
}

func wantSQLService(t *testing.T, store *gormstore.Store, cfg sqlqueue.Config) {
	t.Helper()
	queue := sqlqueue.New(cfg)
	t.Cleanup(func() { harness.Must(t, queue.Close()) })
	wantDelivery(t, store, queue)
	tracker := gormtracker.New(store.DB(), gormtracker.Config{})
	harness.Must(t, tracker.Migrate(t.Context()))
	wantTracking(t, tracker)
}

func TestClientCertificateOnPostgres(t *testing.T) {
	t.Parallel()
	dsn := newMutualTLS(t).postgres(t, "verify-full")
	wantSQLService(t, harness.OpenStore(t, "postgres", dsn, 0), sqlqueue.Config{Driver: pgqueue.Driver(), DSN: dsn})
}

func TestClientCertificateAndRootsAreRotatedOnPostgres(t *testing.T) {
	t.Parallel()
	for _, mode := range []string{"allow", "require", "verify-ca", "verify-full"} { // allow has TLS in a fallback
		m := newMutualTLS(t)
		store := harness.OpenStore(t, "postgres", m.postgres(t, mode), 0)
		m.rotate(t)
		if err := store.DB().Exec("SELECT 1").Error; err != nil {
			t.Errorf("%s: %v", mode, err)
		}
	}
}

func TestClientCertificateOnPgx(t *testing.T) {
	t.Parallel()
	pool, err := pgxpool.New(t.Context(), newMutualTLS(t).postgres(t, "verify-full"))
	harness.Must(t, err)
	t.Cleanup(pool.Close)
	store := pgxstore.New(pool, pgxstore.Config{})
	t.Cleanup(func() { harness.Must(t, store.Close()) })
	wantDelivery(t, store, memqueue.New(memqueue.Config{}))
}

func TestClientCertificateOnMongoDB(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	m := newMutualTLS(t)
	address := m.proxy(t, harness.NewMongoDB(t), "directConnection=true&tlsCAFile="+m.file+"&tlsCertificateKeyFile="+m.file)
	wantDelivery(t, harness.OpenAnyStore(t, "mongodb", address, 0), memqueue.New(memqueue.Config{}))
}

func TestClientCertificateOnRedisTracker(t *testing.T) {
	t.Parallel()
	m := newMutualTLS(t)
	options, err := redis.ParseURL(m.proxy(t, testenv.Redis(t), ""))
	harness.Must(t, err)
	options.TLSConfig = m.config.Load()
	client := redis.NewClient(options)
	t.Cleanup(func() { harness.Must(t, client.Close()) })
	wantTracking(t, redistracker.New(client, redistracker.Config{Prefix: cap.NewID()}))
}

// MySQL negotiates TLS within its own handshake, so this test uses a server instead of the proxy.
func TestClientCertificateOnMariaDB(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	m := newMutualTLS(t)
	testenv.GiveToMariaDB(t, filepath.Dir(m.file))
	server := testenv.StartMariaDB(t, "ssl-ca="+m.file, "ssl-cert="+m.file, "ssl-key="+m.file)
	admin := harness.OpenStore(t, "mariadb", server.DSN+"mysql", 0).DB()
	for _, statement := range []string{"CREATE DATABASE shop", "CREATE USER shop@'127.0.0.1' REQUIRE X509", "GRANT ALL ON shop.* TO shop@'127.0.0.1'"} {
		harness.Must(t, admin.Exec(statement).Error)
	}
	harness.Must(t, mysql.RegisterTLSConfig(t.Name(), m.config.Load()))
	dsn := "shop@tcp(" + server.Addr + ")/shop?tls="
	if _, err := harness.Open("mariadb", dsn+"skip-verify", 0); err == nil {
		t.Fatal("the server requires no certificate")
	}
	dsn += t.Name()
	wantSQLService(t, harness.OpenStore(t, "mariadb", dsn, 0), sqlqueue.Config{Driver: mysqlqueue.Driver(), DSN: dsn})
}

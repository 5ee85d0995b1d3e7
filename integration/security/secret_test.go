package security

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"log"
	"log/slog"
	"net"
	"net/url"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	mysqldriver "github.com/go-sql-driver/mysql"
	"github.com/jackc/pgx/v5/pgxpool"
	"gorm.io/gorm"
	"gorm.io/gorm/logger"

	"github.com/capbus/gocap"
	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/storage/mysql"
	"github.com/capbus/gocap/storage/pgxstore"
	"github.com/capbus/gocap/storage/postgres"
	"github.com/capbus/gocap/storage/sqlite"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/memqueue"
	"github.com/capbus/gocap/transport/rabbitmq"
	"github.com/capbus/gocap/transport/sqlqueue"
	"github.com/capbus/gocap/transport/sqlqueue/pgqueue"
)

// Secrets that no text of ours may show. All end alike, to be looked for. The end is a number,
// because one body is. It is too long to occur by chance in an id, a port or a time.
const (
	secretEnd      = "739105826401739"
	secretPassword = "geheim-" + secretEnd
	secretBody     = "body-" + secretEnd
	secretHeader   = "header-" + secretEnd
)

// leakCheck is a bus whose addresses and messages are secret, and the texts that
// came of it.
type leakCheck struct {
	t       *testing.T
	log     harness.LogBuffer
	store   *gormstore.Store
	tr      transport.Transport
	version string
	setDown func(down bool) // starts or ends an outage of the storage or the broker

	mu    sync.Mutex
	texts []string
}

func (s *leakCheck) gorm() *gorm.Config {
	return &gorm.Config{Logger: logger.New(log.New(&s.log, "gorm ", 0), logger.Config{LogLevel: logger.Info, SlowThreshold: time.Nanosecond})}
}

// note keeps what a value shows of itself.
func (s *leakCheck) note(what string, v any) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.texts = append(s.texts, fmt.Sprintf("%s: %v %+v", what, v, v))
}

// gate is a TCP proxy that can be shut.
type gate struct {
	l      net.Listener
	target string

	mu    sync.Mutex
	shut  bool
	conns []net.Conn
}

func newGate(t *testing.T, target string) *gate {
	t.Helper()
	l, err := net.Listen("tcp", "127.0.0.1:0")
	harness.Must(t, err)
	g := &gate{l: l, target: target}
	var all sync.WaitGroup
	all.Go(func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			if g.let(c) {
				all.Go(func() { harness.Relay(c, target) })
			}
		}
	})
	t.Cleanup(func() {
		harness.Must(t, l.Close())
		g.set(true)
		all.Wait()
	})
	return g
}

func (g *gate) let(c net.Conn) bool {
	g.mu.Lock()
	defer g.mu.Unlock()
	if g.shut {
		_ = c.Close()
		return false
	}
	g.conns = append(g.conns, c)
	return true
}

func (g *gate) set(shut bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	g.shut = shut
	for _, c := range g.conns {
		_ = c.Close()
	}
	g.conns = nil
}

func (g *gate) addr() string { return g.l.Addr().String() }

// TestNoSecretInAnyText: whatever goes wrong, logs at level debug, errors, health,
// stored error texts and printed values show no password, body or header value.
func TestNoSecretInAnyText(t *testing.T) {
	t.Parallel()
	testenv.Slow(t)
	for name, place := range map[string]func(s *leakCheck){
		"sqlite": secretSQLite, "postgres": secretPostgres, "pgx": secretPgx, "mariadb": secretMariaDB, "rabbitmq": secretRabbitMQ, "sqlqueue": secretSQLQueue,
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			q := memqueue.New(memqueue.Config{})
			q.SetFaults(memqueue.Faults{Refuse: func(m *transport.Message) error {
				return map[string]error{"refused": transport.ErrRejected}[m.Topic]
			}})
			s := &leakCheck{t: t, tr: q}
			place(s)
			s.run()
			s.check()
		})
	}
}

func secretSQLite(s *leakCheck) {
	store, err := sqlite.Open(harness.SQLitePath(s.t), sqlite.Config{Synchronous: "NORMAL", AllowLoss: true, BusyTimeout: harness.BusyTimeout, GORM: s.gorm()})
	s.open(store, err)
	names := map[bool][2]string{true: {"cap_received", "gone"}, false: {"gone", "cap_received"}}
	s.setDown = func(down bool) {
		harness.Must(s.t, s.store.DB().Exec("ALTER TABLE "+names[down][0]+" RENAME TO "+names[down][1]).Error)
	}
}

func (s *leakCheck) open(store *gormstore.Store, err error) {
	harness.Must(s.t, err)
	s.store = store
	s.t.Cleanup(func() { s.note("close", store.Close()) })
	harness.Must(s.t, store.Migrate(s.t.Context()))
}

// behindGate is the address of a database of the test's own, with a password in
// it (the server may trust everybody) and a gate before it.
func behindGate(s *leakCheck) (dsn string, g *gate) {
	u, err := url.Parse(harness.NewPostgres(s.t))
	harness.Must(s.t, err)
	g = newGate(s.t, u.Host)
	u.Host = g.addr()
	if _, set := u.User.Password(); !set {
		u.User = url.UserPassword(u.User.Username(), secretPassword)
	}
	return u.String(), g
}

func secretPostgres(s *leakCheck) {
	dsn, g := behindGate(s)
	store, err := postgres.Open(dsn, postgres.Config{MaxConns: 6, GORM: s.gorm()})
	s.open(store, err)
	s.setDown = g.set
	for _, wrong := range []string{
		"postgres://nobody-of-this-name:" + secretPassword + "@" + g.target + "/nowhere", "postgres://u:" + secretPassword + "@" + s.unusedAddr() + "/x",
		"host=127.0.0.1 port=x password=" + secretPassword, "password = " + secretPassword + " port=x", "postgres://u:a/" + secretPassword + "@" + s.unusedAddr() + "/x",
	} {
		s.fails(postgres.Open(wrong, postgres.Config{GORM: s.gorm()}))
	}
}

func secretPgx(s *leakCheck) {
	dsn, g := behindGate(s)
	open := func(dsn string) *gormstore.Store {
		pool, err := pgxpool.New(context.WithoutCancel(s.t.Context()), dsn)
		harness.Must(s.t, err)
		s.t.Cleanup(pool.Close)
		return pgxstore.New(pool, pgxstore.Config{})
	}
	s.open(open(dsn), nil)
	s.setDown = g.set
	s.fails(open("postgres://nobody-of-this-name:"+secretPassword+"@"+g.target+"/nowhere"), nil)
	s.fails(open("postgres://u:"+secretPassword+"@"+s.unusedAddr()+"/x"), nil)
}

func secretMariaDB(s *leakCheck) {
	cfg := harness.NewMariaDB(s.t)
	user := "gocap_s_" + strings.ToLower(cap.NewID()[28:])
	admin, err := mysql.Open(cfg.FormatDSN(), mysql.Config{MaxConns: 1, GORM: harness.QuietGORM()})
	harness.Must(s.t, err)
	harness.Must(s.t, admin.DB().Exec("CREATE USER "+user+" IDENTIFIED BY '"+secretPassword+"'").Error)
	harness.Must(s.t, admin.DB().Exec("GRANT ALL ON `"+cfg.DBName+"`.* TO "+user).Error)
	s.t.Cleanup(func() {
		_ = admin.DB().Exec("DROP USER " + user).Error
		harness.Must(s.t, admin.Close())
	})
	g := newGate(s.t, cfg.Addr)
	cfg.Net, cfg.Addr, cfg.User, cfg.Passwd = "tcp", g.addr(), user, secretPassword
	store, err := mysql.Open(cfg.FormatDSN(), mysql.Config{MaxConns: 6, GORM: s.gorm()})
	s.open(store, err)
	s.setDown = g.set
	bad := func(change func(c *mysqldriver.Config)) string {
		c := cfg.Clone()
		change(c)
		return c.FormatDSN()
	}
	for _, wrong := range []string{
		bad(func(c *mysqldriver.Config) { c.Passwd = "wrong-" + secretPassword }), bad(func(c *mysqldriver.Config) { c.Addr = s.unusedAddr() }),
		bad(func(c *mysqldriver.Config) { c.DBName = "nowhere" }), "u:" + secretPassword + "/x@tcp(h)", "u:" + secretPassword + "@tcp(h:1",
	} {
		s.fails(mysql.Open(wrong, mysql.Config{GORM: s.gorm()}))
	}
}

func secretRabbitMQ(s *leakCheck) {
	secretSQLite(s)
	u, err := url.Parse(testenv.RabbitMQ(s.t))
	harness.Must(s.t, err)
	wrong := rabbitmq.Config{URL: "amqp://guest:" + secretPassword + "@" + u.Host + "/", Logger: slog.New(slog.NewTextHandler(&s.log, nil))}
	s.note("config", wrong)
	tr := rabbitmq.New(wrong)
	s.t.Cleanup(func() { s.note("close", tr.Close()) })
	refused := harness.NewBus(s.t, harness.OpenSQLite(s.t, harness.SQLitePath(s.t)), tr, harness.WithLog(&s.log, slog.LevelDebug), harness.WithSubscriptions(harness.Subscribe("t", func(context.Context, string) error { return nil })))
	s.note("start", refused.Start(s.t.Context()))
	harness.Must(s.t, refused.Publish(s.t.Context(), cap.NoTx, "t", secretBody, cap.WithHeader("h", secretHeader)))
	testwait.Eventually(s.t, "the refusal is known", func() bool { return !refused.Health(s.t.Context()).OK })
	s.note("health", refused.Health(s.t.Context()))
	s.note("stop", refused.Stop(s.t.Context()))
	s.note("transport", tr)
	r := harness.NewRabbit(s.t)
	s.tr, s.version = r.Transport, r.Version
	s.setDown = func(down bool) { r.ResetNetwork(!down) }
}

func secretSQLQueue(s *leakCheck) {
	secretSQLite(s)
	dsn, g := behindGate(s)
	queue := sqlqueue.New(sqlqueue.Config{Driver: pgqueue.Driver(), DSN: dsn, Logger: slog.New(slog.NewTextHandler(&s.log, nil))})
	s.t.Cleanup(func() { s.note("close", queue.Close()) })
	s.tr, s.setDown = queue, g.set
	for _, wrong := range []string{"postgres://u:" + secretPassword + "@" + s.unusedAddr() + "/x", "password=" + secretPassword + " port=x"} {
		q := sqlqueue.New(sqlqueue.Config{Driver: pgqueue.Driver(), DSN: wrong})
		s.note("validate", q.Validate())
		s.note("check", q.Check(s.t.Context()))
		s.note("queue", q)
		harness.Must(s.t, q.Close())
	}
}

// fails notes what a store says that cannot be used.
func (s *leakCheck) fails(store *gormstore.Store, err error) {
	s.note("open", err)
	if err != nil {
		return
	}
	if err = errors.Join(store.Check(s.t.Context()), store.Migrate(s.t.Context())); err == nil {
		s.t.Error("what cannot be used is used")
	}
	s.note("check", err)
	s.note("close", store.Close())
}

// check searches all logs and collected texts for the secrets.
func (s *leakCheck) check() {
	s.t.Helper()
	s.note("store", s.store)
	s.note("transport", s.tr)
	for _, table := range []string{"cap_published", "cap_received"} {
		s.note(table, harness.Strings(s.t, s.store.DB(), "SELECT last_error FROM "+table))
	}
	aboutFault := func(line string) bool { return strings.Contains(line, "level=WARN") && !harness.IsCrashWarning(line) }
	if !slices.ContainsFunc(strings.Split(s.log.String(), "\n"), aboutFault) {
		s.t.Error("nothing was logged")
	}
	for line := range strings.Lines(s.log.String() + strings.Join(s.texts, "\n")) {
		if strings.Contains(line, secretEnd) {
			s.t.Errorf("a secret is in: %s", line)
		}
	}
	if os.Getenv("GOCAP_TEST_LOG") != "" {
		s.t.Log(s.log.String(), strings.Join(s.texts, "\n"))
	}
}

func (s *leakCheck) health(bus *cap.Bus) gocap.Health {
	h := bus.Health(s.t.Context())
	text, err := json.Marshal(h)
	harness.Must(s.t, err)
	s.note("health "+string(text), h)
	return h
}

// run sends messages whose handlers fail in every way, while the storage or the
// broker has an outage and recovers.
func (s *leakCheck) run() {
	s.t.Helper()
	ctx := s.t.Context()
	var done harness.Journal
	opts := harness.Options(s.store, s.tr, harness.WithSubscriptions(s.subscriptions(&done)...), harness.WithLog(&s.log, slog.LevelDebug), func(o *cap.Options) {
		o.FailedRetryCount, o.FallbackWindow = 2, harness.ShortLease
		o.FailedThresholdCallback = func(_ context.Context, info cap.FailedInfo) {
			s.note("callback", info.LastError)
			panic("no")
		}
		if s.version != "" {
			o.Version = s.version
		}
	})
	s.note("options", opts.LogValue())
	bus, err := cap.New(opts)
	harness.Must(s.t, err)
	s.note("bus", bus)
	harness.Start(s.t, bus)
	s.publish(ctx, bus)
	done.Wait(s.t, 1)

	s.setDown(true)
	s.publish(ctx, bus)
	op, err := bus.Operator()
	harness.Must(s.t, err)
	_, err = op.List(ctx, operator.Filter{Box: operator.Received}, operator.Page{})
	s.note("operator", err)
	testwait.Eventually(s.t, "the outage is detected", func() bool { return !s.health(bus).OK })
	pool, err := s.store.DB().DB()
	harness.Must(s.t, err)
	if s.store.DB().Name() != "sqlite" {
		pool.SetMaxIdleConns(0) // so that the queries below get no connection that was cut
	}
	s.setDown(false)
	testwait.Eventually(s.t, "all is well again", func() bool {
		s.note("publish", bus.Publish(ctx, cap.NoTx, "well", secretBody))
		return done.Count("well") > 0
	})
	s.health(bus)
	harness.WaitIdle(s.t, s.store.DB())
	s.note("stop", bus.Stop(ctx))
}

// publish sends one message of each kind, in a transaction of its own, and what
// cannot be published.
func (s *leakCheck) publish(ctx context.Context, bus *cap.Bus) {
	header := cap.WithHeader("authorization", secretHeader)
	for _, topic := range []string{"well", "fails", "panics", "late", "decode.text", "decode.time", "sql", "refused"} {
		s.note("publish", bus.Publish(ctx, cap.NoTx, topic, secretBody, header))
		s.note("publish", s.store.DB().WithContext(ctx).Transaction(func(tx *gorm.DB) error {
			return bus.Publish(ctx, tx, topic, secretBody, header)
		}))
	}
	s.note("publish", bus.Publish(ctx, cap.NoTx, "decode.field", map[string]any{"Number": secretBody, "Valid": secretBody}))
	s.note("publish", bus.Publish(ctx, cap.NoTx, "t", secretBody, cap.WithHeader("h", secretHeader+"\x00")))
	s.note("publish", bus.Publish(ctx, cap.NoTx, "decode.number", json.Number(secretEnd)))
	s.note("publish", bus.Publish(ctx, cap.NoTx, "decode.text", []byte(secretBody), cap.WithCodec(transport.Bytes)))
	s.note("publish", bus.Publish(ctx, secretBody, "t", secretBody))
	s.note("publish", bus.Publish(ctx, cap.NoTx, "t", make(chan int)))
}

func (s *leakCheck) subscriptions(done *harness.Journal) []subscribe.Subscription {
	type card struct {
		Number int
		Valid  time.Time
	}
	return []subscribe.Subscription{
		harness.Subscribe("well", func(context.Context, string) error { done.Add("well"); return nil }),
		harness.Subscribe("fails", func(context.Context, string) error { return errors.New("no") }),
		harness.Subscribe("panics", func(context.Context, string) error { panic("no") }),
		// The others have no limit: "sql" waits for its transaction as long as it takes.
		harness.Subscribe("late", func(ctx context.Context, _ string) error { <-ctx.Done(); return ctx.Err() }, subscribe.Timeout(50*time.Millisecond)),
		harness.Subscribe("decode.text", func(context.Context, int) error { return nil }),
		harness.Subscribe("refused", func(context.Context, string) error { return nil }),
		harness.Subscribe("decode.number", func(context.Context, int8) error { return nil }),
		harness.Subscribe("decode.field", func(context.Context, card) error { return nil }),
		harness.Subscribe("decode.time", func(context.Context, time.Time) error { return nil }),
		harness.Subscribe("sql", gormstore.Handle(func(ctx context.Context, tx *gorm.DB, body string) error {
			return errors.Join(cap.Publish(ctx, nil, "well", body, cap.WithHeader("h", secretHeader)), tx.Exec("SELECT * FROM nowhere").Error)
		})),
	}
}

// unusedAddr returns an address that refuses connections.
func (s *leakCheck) unusedAddr() string { return fmt.Sprint("127.0.0.1:", testenv.FreePort(s.t)) }

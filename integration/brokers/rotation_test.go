package brokers

import (
	"context"
	"crypto"
	"crypto/rand"
	"crypto/rsa"
	"crypto/sha256"
	"crypto/x509"
	"database/sql"
	"encoding/base64"
	"encoding/pem"
	"fmt"
	"log/slog"
	"net/http"
	"os"
	"path/filepath"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/aws/aws-sdk-go-v2/aws"
	"github.com/go-sql-driver/mysql"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/stdlib"
	"github.com/nats-io/nats-server/v2/server"
	natsgo "github.com/nats-io/nats.go"
	amqp091 "github.com/rabbitmq/amqp091-go"
	goredis "github.com/redis/go-redis/v9"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/scram"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/awssim"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/kafka"
	"github.com/capbus/gocap/transport/nats"
	"github.com/capbus/gocap/transport/rabbitmq"
	"github.com/capbus/gocap/transport/redis"
	"github.com/capbus/gocap/transport/sqlqueue/mysqlqueue"
	"github.com/capbus/gocap/transport/sqlqueue/pgqueue"
	"github.com/capbus/gocap/transport/sqs"
)

// A rotation is a broker whose credentials change. Passwords start as firstPassword.
type rotation struct {
	// open returns a transport whose client asks the hook for its password.
	open func(n *network, hook func() string) transport.Transport
	// change makes the broker refuse the old password and accept the new one.
	change func(password string)
	// secrets are the client's credentials other than the password, or their beginnings.
	secrets []string
}

const firstPassword, secondPassword = "first-password", "second-password"

const secretBody, secretHeader = "secret-body", "secret-header"

// The broker changes first, so each client is refused for a while before it learns the new password.
// The logs and health reports of that outage must show no password, body or header value.
func TestRotatedCredentials(t *testing.T) {
	t.Parallel()
	eachFixture(t, func(f fixture) bool { return f.rotating != nil }, func(t *testing.T, f fixture) {
		t.Helper()
		t.Parallel()
		r, link := f.rotating(t), &network{}
		var password atomic.Value
		password.Store(firstPassword)
		var sending, receiving atomic.Int64
		open := func(asked *atomic.Int64) transport.Transport {
			return r.open(link, func() string { asked.Add(1); return password.Load().(string) })
		}
		var plain, ordered harness.Journal
		var log harness.LogBuffer
		logged := harness.WithLog(&log, slog.LevelDebug)
		consumer := harness.StartBus(t, newStore(), open(&receiving), logged, harness.WithSubscriptions(parcels("g", &plain), parcels("ordered", &ordered)))
		publisher := harness.StartBus(t, newStore(), open(&sending), logged, harness.WithSubscriptions())
		want := publishParcels(t, publisher, "a", 5, 100, cap.WithKey("k"))
		plain.Wait(t, len(want))
		ordered.Wait(t, len(want))
		waitSent(t, publisher)

		r.change(secondPassword)
		link.cut(false)
		sending.Store(0)
		receiving.Store(0)
		want = append(want, publishParcels(t, publisher, secretBody, 5, 100, cap.WithKey("k"), cap.WithHeader("authorization", secretHeader))...)
		testwait.Eventually(t, "both clients are refused repeatedly", func() bool { return sending.Load() > 3 && receiving.Load() > 3 })
		if plain.Len() > 5 {
			t.Fatal("the broker still accepts the old password")
		}
		reports := fmt.Sprintf("%+v\n%+v\n", publisher.Health(t.Context()), consumer.Health(t.Context()))

		password.Store(secondPassword)
		waitSent(t, publisher)
		plain.Wait(t, len(want))
		plain.Exactly(t, want)
		wantInOrder(t, &ordered, want)
		wantHealthy(t, publisher, consumer)
		for line := range strings.Lines(reports + log.String()) {
			for _, secret := range append([]string{firstPassword, secondPassword, secretBody, secretHeader}, r.secrets...) {
				if strings.Contains(line, secret) {
					t.Errorf("%q is in: %s", secret, line)
				}
			}
		}
	})
}

func rotatingKafka(t *testing.T) rotation {
	t.Helper()
	addr := fmt.Sprint("127.0.0.1:", testenv.FreePort(t))
	node := testenv.StartKafka(t,
		"listeners=SECURE://"+addr, "advertised.listeners=SECURE://"+addr, "listener.security.protocol.map=SECURE:SASL_PLAINTEXT",
		"sasl.enabled.mechanisms=SCRAM-SHA-256",
		"listener.name.secure.scram-sha-256.sasl.jaas.config=org.apache.kafka.common.security.scram.ScramLoginModule required;")
	admin := kadm.NewClient(kafkaClient(t, node.DSN))
	login := func(hook func() string) kgo.Opt {
		return kgo.SASL(scram.Sha256(func(context.Context) (scram.Auth, error) { return scram.Auth{User: "shop", Pass: hook()}, nil }))
	}
	change := func(password string) {
		altered, err := admin.AlterUserSCRAMs(t.Context(), nil, []kadm.UpsertSCRAM{{User: "shop", Mechanism: kadm.ScramSha256, Iterations: 4096, Password: password}})
		harness.Must(t, err)
		harness.Must(t, altered.Error())
		client, err := kgo.NewClient(kgo.SeedBrokers(addr), login(func() string { return password }))
		harness.Must(t, err)
		defer client.Close()
		testwait.Eventually(t, "the broker has the password", func() bool { return client.Ping(t.Context()) == nil })
	}
	change(firstPassword)
	return rotation{change: change, open: func(n *network, hook func() string) transport.Transport {
		return closing(t, kafka.New(kafka.Config{Brokers: addr, Topic: "all", Partitions: 1, Options: []kgo.Opt{kgo.Dialer(n.dial), login(hook)}}))
	}}
}

// natsPassword checks logins against a password that can change.
type natsPassword struct{ atomic.Value }

func (p *natsPassword) Check(c server.ClientAuthentication) bool {
	return c.GetOpts().Password == p.Load()
}

func rotatingNATS(t *testing.T) rotation {
	t.Helper()
	var accepted natsPassword
	accepted.Store(firstPassword)
	url := startNATS(t, func(o *server.Options) { o.CustomClientAuthentication, o.AuthTimeout = &accepted, 30 }).ClientURL()
	return rotation{
		change: func(password string) { accepted.Store(password) },
		open: func(n *network, hook func() string) transport.Transport {
			login := natsgo.UserInfoHandler(func() (string, string) { return "shop", hook() })
			return closing(t, nats.New(nats.Config{URL: url, AllowLoss: true, AckWait: lease, Options: []natsgo.Option{natsgo.SetCustomDialer(n), login}}))
		},
	}
}

func rotatingRedis(t *testing.T) rotation {
	t.Helper()
	addr := runRedis(t, "port", `save ""`)
	change := func(password string) {
		harness.Must(t, redisClient(t, "redis://"+addr).ACLSetUser(t.Context(), "shop", "on", "resetpass", ">"+password, "~*", "+@all").Err())
	}
	change(firstPassword)
	return rotation{change: change, open: func(n *network, hook func() string) transport.Transport {
		return redisOpener(t, redis.Config{Lease: lease}, goredis.UniversalOptions{
			Addrs:                      []string{addr},
			CredentialsProviderContext: func(context.Context) (string, string, error) { return "shop", hook(), nil },
		})(n)
	}}
}

// rotatingSQS uses the password as the id of the access key.
func rotatingSQS(t *testing.T) rotation {
	t.Helper()
	proxy := awssim.StartFor(t, testenv.StartMoto(t).DSN)
	change := func(password string) {
		proxy.Intercept(func(r *awssim.Request) *awssim.Response {
			if r.User != password {
				return r.Refuse(http.StatusForbidden, "ExpiredToken")
			}
			return nil
		})
	}
	const key = "secret-access-key"
	return rotation{change: change, secrets: []string{key}, open: func(n *network, hook func() string) transport.Transport {
		cfg := awssim.Config(proxy.URL, "", n.dial)
		cfg.Credentials = aws.CredentialsProviderFunc(func(context.Context) (aws.Credentials, error) {
			return aws.Credentials{AccessKeyID: hook(), SecretAccessKey: key}, nil
		})
		return closing(t, sqs.New(sqs.Config{AWS: cfg, Account: awssim.Account, Topic: "all"}))
	}}
}

func rotatingPostgres(t *testing.T) rotation {
	t.Helper()
	node := harness.StartPostgresWithLogin(t, "shop", firstPassword)
	return rotation{
		change: func(password string) { harness.ExecPostgres(t, node.DSN, "ALTER ROLE shop PASSWORD '"+password+"'") },
		open: func(n *network, hook func() string) transport.Transport {
			cfg, err := pgx.ParseConfig(node.DSN)
			harness.Must(t, err)
			cfg.DialFunc = n.dial
			db := stdlib.OpenDB(*cfg, stdlib.OptionBeforeConnect(func(_ context.Context, c *pgx.ConnConfig) error {
				c.User, c.Password = "shop", hook()
				return nil
			}))
			t.Cleanup(func() { _ = db.Close() }) // its connections have been cut
			return queueOn(t, pgqueue.Driver(), db)
		},
	}
}

func rotatingMariaDB(t *testing.T) rotation {
	t.Helper()
	cfg, user := harness.NewMariaDB(t), uniqueName()
	admin := openMariaDB(t, cfg.FormatDSN(), nil)
	execAll(t, admin, "CREATE USER "+user+" IDENTIFIED BY '"+firstPassword+"'", "GRANT ALL ON "+cfg.DBName+".* TO "+user)
	t.Cleanup(func() { execAll(t, admin, "DROP USER "+user) })
	return rotation{
		change: func(password string) { execAll(t, admin, "ALTER USER "+user+" IDENTIFIED BY '"+password+"'") },
		open: func(n *network, hook func() string) transport.Transport {
			own := cfg.Clone()
			own.DialFunc = n.dial
			harness.Must(t, own.Apply(mysql.BeforeConnect(func(_ context.Context, c *mysql.Config) error {
				c.User, c.Passwd = user, hook()
				return nil
			})))
			connector, err := mysql.NewConnector(own)
			harness.Must(t, err)
			db := sql.OpenDB(connector)
			t.Cleanup(func() { _ = db.Close() }) // its connections have been cut
			return queueOn(t, mysqlqueue.Driver(), db)
		},
	}
}

// plainLogin is the SASL hook of docs/credentials.md.
type plainLogin func() (user, password string)

func (plainLogin) Mechanism() string { return "PLAIN" }

func (f plainLogin) Response() string {
	user, password := f()
	return "\x00" + user + "\x00" + password
}

// oauthRabbit is a node that accepts the tokens which it issues.
type oauthRabbit struct {
	t   *testing.T
	url string
	key *rsa.PrivateKey
}

func startOAuthRabbit(t *testing.T) oauthRabbit {
	t.Helper()
	key, err := rsa.GenerateKey(rand.Reader, 2048)
	harness.Must(t, err)
	public, err := x509.MarshalPKIXPublicKey(&key.PublicKey)
	harness.Must(t, err)
	file := filepath.Join(t.TempDir(), "key.pem")
	harness.Must(t, os.WriteFile(file, pem.EncodeToMemory(&pem.Block{Type: "PUBLIC KEY", Bytes: public}), 0o600))
	node := testenv.StartRabbitMQ(t, "auth_backends.1 = internal", "auth_backends.2 = rabbit_auth_backend_oauth2",
		"auth_oauth2.resource_server_id = rabbitmq", "auth_oauth2.signing_keys.test = "+file)
	return oauthRabbit{t, "amqp://" + node.Addr + "/", key}
}

func (r oauthRabbit) issue(expires time.Time) string {
	encode := base64.RawURLEncoding.EncodeToString
	text := encode([]byte(`{"alg":"RS256","typ":"JWT","kid":"test"}`)) + "." + encode(fmt.Appendf(nil,
		`{"sub":"shop","aud":["rabbitmq"],"exp":%d,"scope":["rabbitmq.configure:*/*","rabbitmq.read:*/*/*","rabbitmq.write:*/*/*"]}`, expires.Unix()))
	sum := sha256.Sum256([]byte(text))
	signature, err := rsa.SignPKCS1v15(nil, r.key, crypto.SHA256, sum[:])
	if err != nil {
		r.t.Error(err)
	}
	return text + "." + encode(signature)
}

func (r oauthRabbit) open(n *network, token func() string) transport.Transport {
	cfg := rabbitmq.Config{URL: r.url}
	cfg.AMQP.Connection.AmqpConfig = &amqp091.Config{
		Dial: n.Dial, SASL: []amqp091.Authentication{plainLogin(func() (string, string) { return "", token() })},
	}
	tr := rabbitmq.New(cfg)
	r.t.Cleanup(func() { harness.Must(r.t, tr.Close()) })
	return tr
}

// rotatingRabbit exchanges the current password for a valid token, and any other for an expired one.
func rotatingRabbit(t *testing.T) rotation {
	t.Helper()
	node := startOAuthRabbit(t)
	var accepted atomic.Value
	accepted.Store(firstPassword)
	return rotation{
		change: func(password string) { accepted.Store(password) },
		open: func(n *network, hook func() string) transport.Transport {
			return node.open(n, func() string {
				if hook() != accepted.Load() {
					return node.issue(time.Now().Add(-time.Hour))
				}
				return node.issue(time.Now().Add(time.Hour))
			})
		},
	}
}

func TestRabbitMQTokensExpire(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	const life = 8 * time.Second
	node, link := startOAuthRabbit(t), &network{}
	var last atomic.Pointer[time.Time] // the latest expiry while the issuer is down
	token := func() string {
		if expires := last.Load(); expires != nil {
			return node.issue(*expires)
		}
		return node.issue(time.Now().Add(life))
	}
	var seen harness.Journal
	consumer := harness.Start(t, newBus(t, node.open(link, token), parcels("ordered", &seen)))
	publisher := harness.Start(t, newBus(t, node.open(link, token)))
	want := publishParcels(t, publisher, "a", 5, 100, cap.WithKey("k"))
	seen.Wait(t, len(want))
	wantHealthy(t, publisher, consumer)

	dialed := link.connections()
	time.Sleep(life + time.Second) // the first tokens expire
	want = append(want, publishParcels(t, publisher, "b", 5, 100, cap.WithKey("k"))...)
	wantInOrder(t, &seen, want)
	waitSent(t, publisher)
	if n := link.connections() - dialed; n > 0 {
		t.Errorf("renewing the tokens took %d new connections", n)
	}

	last.Store(new(time.Now()))
	testwait.Eventually(t, "Health reports the refused login", func() bool {
		return strings.Contains(fmt.Sprint(consumer.Health(t.Context()).Reasons), amqp091.ErrCredentials.Reason)
	})
	want = append(want, publishParcels(t, publisher, "c", 5, 100, cap.WithKey("k"))...)
	last.Store(nil)
	wantInOrder(t, &seen, want)
	waitSent(t, publisher)
	wantHealthy(t, publisher, consumer)
}

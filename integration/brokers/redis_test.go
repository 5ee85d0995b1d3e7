package brokers

import (
	"context"
	"crypto/x509"
	"encoding/pem"
	"errors"
	"fmt"
	"net"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"testing"
	"time"

	goredis "github.com/redis/go-redis/v9"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/redis"
)

func redisClient(t *testing.T, url string) *goredis.Client {
	t.Helper()
	opts, err := goredis.ParseURL(url)
	harness.Must(t, err)
	opts.ReadTimeout, opts.WriteTimeout = time.Minute, time.Minute // after a timeout, the client repeats a whole pipeline
	client := goredis.NewClient(opts)
	t.Cleanup(func() { _ = client.Close() })
	return client
}

// redisConfig returns an empty namespace on the shared server.
func redisConfig(t *testing.T) (redis.Config, *goredis.Client) {
	t.Helper()
	cfg := redis.Config{URL: testenv.Redis(t), Prefix: uniqueName() + ":", RefreshInterval: refresh, Lease: lease, MaxMessageBytes: 1 << 20}
	client := redisClient(t, cfg.URL)
	t.Cleanup(func() {
		ctx := context.WithoutCancel(t.Context())
		client.Del(ctx, client.Keys(ctx, cfg.Prefix+"*").Val()...)
	})
	return cfg, client
}

func redisLayout(name, stream string) layout {
	return layout{name, func(t *testing.T) func(*network) adapter {
		t.Helper()
		cfg, client := redisConfig(t)
		return func(n *network) adapter {
			o := client.Options()
			cfg.URL, cfg.Stream = "", stream
			cfg.Options = &goredis.UniversalOptions{Addrs: []string{o.Addr}, Username: o.Username, Password: o.Password, DB: o.DB, Dialer: n.dial}
			return closing(t, redis.New(cfg))
		}
	}}
}

// runRedis starts a server in a mode that testenv cannot probe. The first line of the
// configuration is completed with a free port. The server has an append-only file unless config says otherwise.
func runRedis(t *testing.T, portSetting, config string, args ...string) (addr string) {
	t.Helper()
	dir, port := t.TempDir(), testenv.FreePort(t)
	file := filepath.Join(dir, "redis.conf")
	if !slices.Contains(args, "--sentinel") {
		config = "appendonly yes\nappendfsync always\n" + config
	}
	harness.Must(t, os.WriteFile(file, fmt.Appendf(nil, "%s %d\nbind 127.0.0.1\ndir %q\n%s\n", portSetting, port, dir, config), 0o600))
	cmd := exec.CommandContext(t.Context(), testenv.Program(t, "redis-server"), append([]string{file}, args...)...) //nolint:gosec // the tests choose the arguments
	harness.Must(t, cmd.Start())
	t.Cleanup(func() { _ = cmd.Wait() })
	addr = fmt.Sprint("127.0.0.1:", port)
	testwait.Eventually(t, "Redis listens", func() bool {
		conn, err := net.Dial("tcp", addr)
		return err == nil && conn.Close() == nil
	})
	return addr
}

func TestRedisTLSAndPassword(t *testing.T) {
	t.Parallel()
	serverTLS, clientTLS := certificates()
	key, err := x509.MarshalPKCS8PrivateKey(serverTLS.Certificates[0].PrivateKey)
	harness.Must(t, err)
	file := filepath.Join(t.TempDir(), "server.pem")
	certificate := pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: serverTLS.Certificates[0].Certificate[0]})
	harness.Must(t, os.WriteFile(file, append(certificate, pem.EncodeToMemory(&pem.Block{Type: "PRIVATE KEY", Bytes: key})...), 0o600))
	addr := runRedis(t, "tls-port", fmt.Sprintf("port 0\ntls-cert-file %q\ntls-key-file %[1]q\ntls-auth-clients no\nrequirepass %s", file, secret))
	open := func(password string) adapter {
		return redis.New(redis.Config{RefreshInterval: refresh, Options: &goredis.UniversalOptions{Addrs: []string{addr}, Password: password, TLSConfig: clientTLS}})
	}
	roundTrip(t, open(secret))
	wantRefusal(t, open(secret+"x"), "WRONGPASS")
	wantRefusal(t, open(""), "NOAUTH")
	wantRefusal(t, redis.New(redis.Config{URL: "rediss://:" + secret + "@" + addr}), "certificate")
}

func TestRedisOldVersion(t *testing.T) {
	t.Parallel()
	addr := runRedis(t, "port", "")
	version := redisClient(t, "redis://"+addr).InfoMap(t.Context()).Item("Server", "redis_version")
	dial := func(_ context.Context, kind, addr string) (net.Conn, error) {
		return rewriter{"redis_version:" + version[:1], "redis_version:6"}.Dial(kind, addr)
	}
	wantRefusal(t, redis.New(redis.Config{Options: &goredis.UniversalOptions{Addrs: []string{addr}, Dialer: dial}}), "7.0 or newer")
}

func TestRedisSentinel(t *testing.T) {
	t.Parallel()
	primary := strings.Replace(runRedis(t, "port", ""), ":", " ", 1)
	sentinel := runRedis(t, "port", "sentinel monitor main "+primary+" 1", "--sentinel")
	roundTrip(t, redis.New(redis.Config{RefreshInterval: refresh, Options: &goredis.UniversalOptions{Addrs: []string{sentinel}, MasterName: "main"}}))
}

func TestRedisCluster(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	var addrs []string
	for range 3 {
		addrs = append(addrs, runRedis(t, "port", fmt.Sprint("cluster-enabled yes\ncluster-port ", testenv.FreePort(t))))
	}
	run(t, "", "redis-cli", append([]string{"--cluster-yes", "--cluster", "create"}, addrs...)...)
	for _, addr := range addrs {
		node := redisClient(t, "redis://"+addr)
		testwait.Eventually(t, "the cluster has formed", func() bool { return strings.Contains(node.ClusterInfo(t.Context()).Val(), "state:ok") })
		wantRefusal(t, redis.New(redis.Config{URL: "redis://" + addr}), "IsClusterMode")
		rules := strings.ReplaceAll(redisPublisherACL+" "+redisConsumerACL+redisOrderedACL, "~", "~{narrow}") + " +cluster|slots +command"
		harness.Must(t, node.ACLSetUser(t.Context(), "narrow", strings.Fields("on >"+secret+" "+rules)...).Err())
	}
	roundTrip(t, redis.New(redis.Config{
		Prefix: "{narrow}", RefreshInterval: refresh, Options: &goredis.UniversalOptions{Addrs: addrs, Username: "narrow", Password: secret},
	}))
	tr := redis.New(redis.Config{RefreshInterval: refresh, Options: &goredis.UniversalOptions{Addrs: addrs}})
	roundTrip(t, tr)
	bus, seen := listen(t, tr, "#", subscribe.Group("unordered"))
	seen.WaitFor(t, harness.PublishRange(t, bus, "user.created", 10, 20))
	for _, addr := range addrs {
		harness.Must(t, redisClient(t, "redis://"+addr).ConfigSet(t.Context(), "appendfsync", "no").Err())
	}
	wantNote(t, bus, "appendfsync no")
}

func TestRedisWithRedisCLI(t *testing.T) {
	t.Parallel()
	cfg, _ := redisConfig(t)
	cfg.DotNetCAP = true
	tr := closing(t, redis.New(cfg))
	cli := func(command string, args ...string) string {
		return run(t, "", "redis-cli", append([]string{"-u", cfg.URL, "--raw", command, cfg.Prefix + "order.placed"}, args...)...)
	}
	send(t, tr, "order.placed", "ours")
	if out := cli("XRANGE", "-", "+"); !strings.Contains(out, `"cap-msg-name":"`+cfg.Prefix+`order.placed"}`+"\nbody\n\"Im91cnMi\"\n") {
		t.Errorf("redis-cli read %q", out)
	}
	cli("XADD", "*", "headers", `{"cap-msg-id":"42","cap-callback-name":null}`, "body", `"Ij4\u002BIg=="`)
	id := cli("XADD", "*", "data", "raw")
	cli("XADD", "*", "sku", "7", "data", "x")
	cli("XADD", "*", "headers", "{", "body", "?")
	got := peek(t, tr, "order.placed", 5)
	for i, want := range []string{`"ours"`, `">>"`, "raw", `{"data":"x","sku":"7"}`, `{"body":"?","headers":"{"}`} {
		if string(got[i].Body) != want {
			t.Errorf("body %d is %s, want %s", i, got[i].Body, want)
		}
	}
	if got[1].ID != "42" || !strings.HasSuffix(got[2].ID, strings.TrimSpace(id)) {
		t.Errorf("the ids are %q and %q", got[1].ID, got[2].ID)
	}
	_, seen := listen(t, tr, "order.placed", subscribe.Ordered()) // it must start at the pending entries
	seen.WaitFor(t, []string{"ours", ">>"})
}

func TestRedisTrimsOnlyAcknowledged(t *testing.T) {
	t.Parallel()
	cfg, client := redisConfig(t)
	cfg.Retention = time.Millisecond
	tr := closing(t, redis.New(cfg))
	declare(t, tr, "paused", "*.paid")
	send(t, tr, "order.paid", "1", "2", "3")
	send(t, tr, "order.placed", "4", "5", "6")
	bus, _ := listen(t, tr, "order.*")
	testwait.Eventually(t, "order.placed is trimmed", func() bool { return client.XLen(t.Context(), cfg.Prefix+"order.placed").Val() == 1 })
	_, seen := listen(t, tr, "*.paid", subscribe.Group("paused"))
	seen.WaitFor(t, []string{"1", "2", "3"})
	if losses := tr.Audit(t.Context()).Losses; len(losses) > 0 {
		t.Errorf("trimming was reported as a loss: %q, %q", losses, bus.Health(t.Context()).Reasons)
	}
}

// C106, C109: the stream is trimmed, rewound and flushed by another client.
func TestRedisReportsLoss(t *testing.T) {
	t.Parallel()
	url := "redis://" + runRedis(t, "port", stockRedis+"\n"+evictingRedis)
	tr, client := closing(t, redis.New(redis.Config{URL: url, RefreshInterval: refresh, AllowLoss: true})), redisClient(t, url)
	declare(t, tr, "g", "order.placed")
	send(t, tr, "order.placed", "deleted", "kept")
	harness.Must(t, client.XTrimMaxLen(t.Context(), "order.placed", 1).Err())
	bus, seen := listen(t, tr, "order.placed")
	seen.Wait(t, 1)
	wantReason(t, bus, "group g.v1 may not have received")
	wantNote(t, bus, "appendonly")
	wantNote(t, bus, "allkeys-lru")

	harness.Must(t, client.XGroupSetID(t.Context(), "order.placed", "g.v1", "0").Err())
	send(t, tr, "order.placed", "rewound")
	seen.Wait(t, 2)
	harness.Must(t, client.FlushAll(t.Context()).Err())
	send(t, tr, "order.placed", "flushed")
	seen.Wait(t, 3)
	seen.Exactly(t, []string{"kept", "rewound", "flushed"})
	wantReason(t, bus, "disappeared")
}

func TestRedisFullServerStillDelivers(t *testing.T) {
	t.Parallel()
	url := "redis://" + runRedis(t, "port", "")
	tr := closing(t, redis.New(redis.Config{URL: url}))
	send(t, tr, "order.placed", "stored")
	harness.Must(t, redisClient(t, url).ConfigSet(t.Context(), "maxmemory", "1").Err())
	if err := tr.Send(t.Context(), []*transport.Message{newMessage("order.placed", "")})[0]; !errors.Is(err, transport.ErrBusy) {
		t.Errorf("Send returned %v", err)
	}
	_, seen := listen(t, tr, "order.placed", subscribe.Ordered())
	seen.Wait(t, 1)
}

// C094, with a limit that only the server has.
func TestRedisServerSizeLimit(t *testing.T) {
	t.Parallel()
	large := strings.Repeat("x", 3<<20)
	for _, setting := range []string{"proto-max-bulk-len", "client-query-buffer-limit"} {
		url := "redis://" + runRedis(t, "port", setting+" 2mb")
		bus, seen := listen(t, closing(t, redis.New(redis.Config{URL: url})), "t")
		if err := bus.Publish(t.Context(), cap.NoTx, "t", large); err == nil || !strings.Contains(err.Error(), setting) {
			t.Errorf("%s: Publish returned %v", setting, err)
		}

		uninformed := closing(t, redis.New(redis.Config{URL: url}))
		errs := uninformed.Send(t.Context(), []*transport.Message{newMessage("t", "1"), newMessage("t", large), newMessage("t", "2"), newMessage("t", large[:1<<20])})
		if !errors.Is(errs[1], transport.ErrRejected) || errors.Join(errs[0], errs[2], errs[3]) != nil {
			t.Fatalf("%s: Send returned %v", setting, errs)
		}
		seen.Wait(t, 3)

		harness.Must(t, redisClient(t, url).ConfigSet(t.Context(), setting, "8mb").Err())
		testwait.Eventually(t, "the raised limit applies", func() bool { return bus.Publish(t.Context(), cap.NoTx, "t", large) == nil })
		seen.Wait(t, 4)
	}
}

func TestRedisSendFollowsAChangedSizeLimit(t *testing.T) {
	t.Parallel()
	sendAfterChange := func(from, to string) error {
		url := "redis://" + runRedis(t, "port", "proto-max-bulk-len "+from)
		tr := closing(t, redis.New(redis.Config{URL: url}))
		harness.Must(t, tr.Verify(t.Context()))
		harness.Must(t, redisClient(t, url).ConfigSet(t.Context(), "proto-max-bulk-len", to).Err())
		return tr.Send(t.Context(), []*transport.Message{newMessage("t", strings.Repeat("x", 3<<20))})[0]
	}
	if err := sendAfterChange("8mb", "2mb"); !errors.Is(err, transport.ErrPermanent) || !strings.Contains(err.Error(), "is 2097152") {
		t.Errorf("after lowering the limit, Send returned %v", err)
	}
	harness.Must(t, sendAfterChange("2mb", "8mb"))
}

// Package redis is a transport on Redis Streams, for Redis 7.0 or newer.
//
//	tr := redis.New(redis.Config{URL: "redis://localhost:6379/0"})
//	defer tr.Close()
//
// Each topic is a stream, and each group a consumer group. See docs/redis.md.
package redis

import (
	"cmp"
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"

	goredis "github.com/redis/go-redis/v9"

	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/internal/broker"
)

// Transport is a transport.Transport on Redis Streams.
type Transport struct {
	origin  *Transport // set on a result of ForVersion
	cfg     Config
	client  goredis.UniversalClient
	address string
	invalid error // of the configuration; client is nil if it is set

	auditor   *broker.Auditor
	receivers broker.ReceiverIDs
	declared  sync.Map // set of streamGroup

	serverLimit atomic.Int64 // on the size of a message; zero if unknown
	refreshing  *sync.Mutex  // held during refreshSizeLimit, so that Close waits for it
}

// New returns a transport without connecting. Starting the bus reports an invalid Config.
func New(cfg Config) *Transport {
	t := newTransport(cfg.withDefaults())
	if t.client, t.address, t.invalid = t.cfg.newClient(); t.invalid != nil {
		t.invalid = fmt.Errorf("redis: %w", t.invalid)
	}
	return t
}

func newTransport(cfg Config) *Transport {
	return &Transport{cfg: cfg, refreshing: new(sync.Mutex), auditor: &broker.Auditor{Logger: cfg.Logger, Interval: maintenanceIntervals * cfg.RefreshInterval}}
}

// ForVersion implements transport.Versioned. A version other than v1 is added to the prefix.
func (t *Transport) ForVersion(version string) transport.Transport {
	t = cmp.Or(t.origin, t)
	if version == broker.DefaultVersion || t.cfg.DotNetCAP {
		return t
	}
	v := newTransport(t.cfg)
	v.cfg.Prefix += version + ":"
	v.client, v.address, v.invalid = t.client, t.address, t.invalid
	v.origin, v.refreshing = t, t.refreshing
	return v
}

// Traits implements transport.Transport.
func (t *Transport) Traits() transport.Traits {
	return transport.Traits{
		Name:        "redis",
		Destination: cmp.Or(t.cfg.Destination, "redis://"+t.address+"/"+t.cfg.Prefix+t.cfg.Stream),
		Ordered:     true, SingleActive: true, OrderPerTopic: t.cfg.Stream == "", Wildcards: true,
		MaxMessage: t.cfg.MaxMessageBytes,
	}
}

// Check implements transport.Transport.
func (t *Transport) Check(ctx context.Context) error {
	if t.invalid != nil {
		return t.invalid
	}
	return classify(t.client.Exists(ctx, t.topicsKey()).Err()) // unlike PING, this reaches our node of a cluster
}

// Verify implements transport.Verifier. It refuses servers older than Redis 7.0.
func (t *Transport) Verify(ctx context.Context) error {
	if t.invalid != nil {
		return t.invalid
	}
	info, err := t.info(ctx)
	if goredis.HasErrorPrefix(err, "NOPERM") {
		return nil // Audit reports the missing permission
	}
	if err != nil {
		return classify(err)
	}
	t.readSizeLimit(ctx)
	major, _, _ := strings.Cut(info["redis_version"], ".")
	if n, err := strconv.Atoi(major); err == nil && n < 7 {
		return fmt.Errorf("redis: the server has version %s; 7.0 or newer is needed", info["redis_version"])
	}
	if info["cluster_enabled"] == "1" && !t.cfg.clustered() {
		return errors.New("redis: the server is part of a cluster; use Config.Options with IsClusterMode")
	}
	return nil
}

// Close closes the connections. Call it after the bus has stopped.
func (t *Transport) Close() error {
	if t.client == nil {
		return nil
	}
	t.refreshing.Lock()
	defer t.refreshing.Unlock()
	// The client also reports pooled connections that were already closed.
	if err := t.client.Close(); !errors.Is(err, goredis.ErrClosed) && !errors.Is(err, net.ErrClosed) {
		return err
	}
	return nil
}

// reservedPrefix starts the keys that are not streams.
const reservedPrefix = "gocap:"

func (t *Transport) streamKey(topic string) string   { return t.cfg.Prefix + cmp.Or(t.cfg.Stream, topic) }
func (t *Transport) stateKey(name string) string     { return t.cfg.Prefix + reservedPrefix + name }
func (t *Transport) topicsKey() string               { return t.stateKey("topics") }
func (t *Transport) patternsKey(group string) string { return t.stateKey("patterns:" + group) }

// classify marks every error as an outage, except those that need an operator.
func classify(err error) error {
	if err == nil {
		return nil
	}
	_, untrusted := errors.AsType[*tls.CertificateVerificationError](err)
	if untrusted || hasCode(err, "NOAUTH", "WRONGPASS", "NOPERM", "WRONGTYPE", "DB index", "AUTH") {
		return fmt.Errorf("redis: %w", err)
	}
	return fmt.Errorf("redis: %w", broker.Unavailable(err))
}

func hasCode(err error, codes ...string) bool {
	for _, code := range codes {
		if goredis.HasErrorPrefix(err, code) {
			return true
		}
	}
	return false
}

// Package redis is a transport on Redis Streams, for Redis 7.0 or newer.
//
//	tr := redis.New(redis.Config{URL: "redis://localhost:6379/0", Stream: "shop"})
//	defer tr.Close()
//
// Config.Stream carries all topics, which keeps a key's order across them. Without it, each topic is a
// stream, and a group with several needs Options.OrderPerTopic. Each group is a consumer group. See docs/redis.md.
package redis

import (
	"cmp"
	"errors"
	"fmt"
	"net"
	"slices"
	"strings"
	"sync"

	goredis "github.com/redis/go-redis/v9"

	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/internal/broker"
)

// Transport is a transport.Transport on Redis Streams.
type Transport struct {
	*connection

	origin *Transport // set on a result of ForVersion
	cfg    Config
	parts  sync.Map // with Config.Sharded, the *Transport of each stream by key
	stream string   // set on a part

	auditor    *broker.Auditor
	receivers  broker.ReceiverIDs
	registered sync.Map // set of the topics that Send has listed on the server
	declared   sync.Map // set of streamGroup
	denied     sync.Map // set of streamGroup that the user's ACL excludes
	gaps       gaps
	sharing    *sharing
	discovery  discovery
}

// New returns a transport without connecting. Starting the bus reports an invalid Config.
func New(cfg Config) *Transport {
	cfg = cfg.withDefaults()
	t := newTransport(cfg, newConnection(cfg))
	if t.invalid != nil {
		t.invalid = fmt.Errorf("redis: %w", t.invalid)
	}
	return t
}

func newTransport(cfg Config, c *connection) *Transport {
	auditor := &broker.Auditor{Logger: cfg.Logger, Interval: maintenanceIntervals * cfg.RefreshInterval}
	return &Transport{connection: c, cfg: cfg, auditor: auditor, sharing: new(sharing)}
}

// ForVersion implements transport.Versioned. A version other than v1 is added to the prefix.
func (t *Transport) ForVersion(version string) transport.Transport {
	t = cmp.Or(t.origin, t)
	if version == broker.DefaultVersion || t.cfg.DotNetCAP {
		return t
	}
	v := newTransport(t.cfg, t.connection)
	v.cfg.Prefix += version + ":"
	v.origin = t
	return v
}

// Traits implements transport.Transport.
func (t *Transport) Traits() transport.Traits {
	var setting string
	if t.cfg.Stream == "" && !t.cfg.DotNetCAP {
		setting = "redis.Config.Stream"
	}
	return transport.Traits{
		Name:        "redis",
		Destination: cmp.Or(t.cfg.Destination, "redis://"+t.address+"/"+t.cfg.Prefix+t.cfg.Stream),
		Ordered:     true, SingleActive: true, Competing: true, OrderPerTopic: t.cfg.Stream == "", Wildcards: true,
		PipelinesKeys: true, MaxMessage: t.cfg.MaxMessageBytes, SharedTopicSetting: setting,
	}
}

// ReceiveBeside is called by package cutover. It refuses a transport with which this one would compete for the leases of ordered groups.
func (t *Transport) ReceiveBeside(other transport.Transport) error {
	o, ok := transport.As[*Transport](other)
	if !ok || o.cfg.Prefix != t.cfg.Prefix || o.cfg.Stream == t.cfg.Stream {
		return nil
	}
	if o.address != t.address || !slices.Equal(o.cfg.sentinels(), t.cfg.sentinels()) {
		return nil
	}
	return errors.New("redis: both layouts have the same server and prefix, so an ordered group " +
		"would receive from only one of them; give the new one another Config.Prefix")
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
func (t *Transport) topicsKey() string               { return t.stateKey("topics") }
func (t *Transport) patternsKey(group string) string { return t.stateKey("patterns:" + group) }
func (t *Transport) groupsKey() string               { return t.stateKey("groups") }
func (t *Transport) deletedKey() string              { return t.streamStateKey("deleted") }

func (t *Transport) stateKey(name string) string {
	if t.cfg.Sharded {
		name = defaultTag + name
	}
	return t.cfg.Prefix + reservedPrefix + name
}

// streamStateKey returns a key that scripts use together with streams.
func (t *Transport) streamStateKey(name string) string {
	if t.stream == "" {
		return t.stateKey(name)
	}
	return t.cfg.Prefix + reservedPrefix + tagOf(t.stream) + strings.TrimPrefix(t.stream, t.cfg.Prefix) + ":" + name
}

// homeKey returns a key on the server that holds the streams.
func (t *Transport) homeKey() string { return cmp.Or(t.stream, t.topicsKey()) }

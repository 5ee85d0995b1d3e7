// Package pulsar is a transport on Apache Pulsar, using the official Go client. It is a module
// of its own, because that client has many dependencies.
//
//	tr := pulsar.New(pulsar.Config{URL: "pulsar://localhost:6650", AdminURL: "http://localhost:8080", Topic: "shop"})
//	defer tr.Close()
//
// Config.Topic carries all topics, which keeps a key's order across them. Without it, each topic is a Pulsar
// topic, and a group with several needs Options.OrderPerTopic. Each group is a subscription. See docs/pulsar.md.
package pulsar

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"

	"github.com/capbus/gocap/internal/address"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/internal/broker"
)

// Transport is a transport.Transport on Pulsar.
type Transport struct {
	*shared

	prefix   string // of the topics of a version
	patterns *patternReader
}

// shared is what the versions of a transport have in common.
type shared struct {
	cfg       Config
	invalid   error       // of the configuration
	admin     *admin      // nil with Config.WithoutAdmin
	conn      *connection // for everything but consumers
	producers *producers
	audit     *audit
	routes    sync.Map // name of a Pulsar topic to its *route
	keeping   sync.Map // set of the Pulsar topics that have passed requireKeeping
	// messageSizes maps a group to an *atomic.Int64, with the size of a message that its prefetch allows for.
	messageSizes sync.Map

	closed context.Context //nolint:containedctx // ends the receivers
	close  context.CancelCauseFunc
}

// New returns a transport without connecting. Starting the bus reports an invalid Config.
func New(cfg Config) *Transport {
	cfg = cfg.withDefaults()
	s := &shared{cfg: cfg, audit: newAudit(cfg)}
	s.closed, s.close = context.WithCancelCause(context.Background()) //nolint:forbidigo // it lasts until Close
	if err := cfg.validate(); err != nil {
		s.invalid = fmt.Errorf("pulsar: %w", err)
	} else if !cfg.WithoutAdmin {
		s.admin = newAdmin(cfg)
	}
	s.conn = s.newConnection(broker.Timeout)
	s.producers = &producers{shared: s, open: map[string]*producer{}}
	return &Transport{shared: s, patterns: newPatternReader()}
}

// ForVersion implements transport.Versioned. A version other than v1 has topics of its own.
func (t *Transport) ForVersion(version string) transport.Transport {
	if version == broker.DefaultVersion || t.cfg.DotNetCAP {
		return &Transport{shared: t.shared, patterns: newPatternReader()}
	}
	prefix := reservedPrefix + escape(broker.Escape(version, escapeMarker, broker.IsWordByte)) + "."
	return &Transport{shared: t.shared, prefix: prefix, patterns: newPatternReader()}
}

// Traits implements transport.Transport.
func (t *Transport) Traits() transport.Traits {
	u, _ := address.ParseURL(t.cfg.URL)
	if t.invalid != nil {
		u.Hosts = nil // they may be part of a password
	}
	hosts := strings.Join(slices.Sorted(slices.Values(u.Hosts)), ",")
	var setting string
	if t.cfg.Topic == "" && !t.cfg.DotNetCAP {
		setting = "pulsar.Config.Topic"
	}
	return transport.Traits{
		Name:        "pulsar",
		Destination: cmp.Or(t.cfg.Destination, "pulsar://"+hosts+"/"+t.cfg.Namespace+"/"+t.prefix+t.cfg.Topic),
		Routing:     !t.cfg.WithoutAdmin,
		Wildcards:   t.cfg.Topic != "",
		Partitioned: !t.cfg.DotNetCAP, OrderPerTopic: t.cfg.Topic == "",
		MaxMessage: t.cfg.MaxMessageBytes, SharedTopicSetting: setting,
	}
}

// Check implements transport.Transport. It asks both the admin API and a broker.
func (t *Transport) Check(ctx context.Context) error {
	if err := t.usable(); err != nil {
		return err
	}
	return broker.Unavailable(t.ping(ctx))
}

// Verify implements transport.Verifier. It fails if the admin API refuses the credentials or
// does not know the namespace.
func (t *Transport) Verify(ctx context.Context) error {
	if err := t.usable(); err != nil {
		return err
	}
	return classify(t.ping(ctx))
}

func (s *shared) usable() error { return cmp.Or(s.invalid, context.Cause(s.closed)) }

func (s *shared) ping(ctx context.Context) error {
	if s.admin != nil {
		if err := s.admin.checkNamespace(ctx); err != nil {
			return err
		}
	}
	ctx, cancel := context.WithTimeout(ctx, broker.Timeout/2)
	defer cancel()
	// Asking for the partitions of a partition creates nothing, and any answer will do.
	_, err := s.conn.partitions(ctx, s.fullName(partitionName(reservedPrefix+"ping", 0)))
	if code := serverCode(err); code == codeDenied || code == codeNoTopic {
		return nil
	}
	return err
}

// Close closes the connections. Call it after the bus has stopped. It waits two seconds for a
// broker that does not answer, and then leaves the rest to the client's timeouts.
func (t *Transport) Close() error {
	t.close(broker.ErrClosed)
	ctx, cancel := context.WithTimeout(context.WithoutCancel(t.closed), broker.StopTimeout)
	defer cancel()
	t.conn.close(ctx)
	if t.admin != nil {
		t.admin.http.CloseIdleConnections()
	}
	return nil
}

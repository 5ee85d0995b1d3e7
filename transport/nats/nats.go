// Package nats is a transport on NATS JetStream, for servers of version 2.10 or newer.
//
//	tr := nats.New(nats.Config{URL: "nats://localhost:4222", AllowLoss: true}) // a single server
//	defer tr.Close()
//
// Each topic is a subject of one stream, and each group a durable pull consumer. See
// docs/nats.md.
package nats

import (
	"cmp"
	"context"
	"fmt"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"github.com/nats-io/nats.go/jetstream"

	"github.com/capbus/gocap/internal/address"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/internal/broker"
)

// Transport is a transport.Transport on NATS JetStream.
type Transport struct {
	origin      *Transport // set on a result of ForVersion
	cfg         Config
	conn        *connection
	auditor     *broker.Auditor
	receivers   broker.ReceiverIDs
	groups      sync.Map                       // set of the names of declared groups
	parts       sync.Map                       // with Config.DotNetCAP, the *Transport of each stream by name
	safeStreams sync.Map                       // name of another stream that has passed checkStreamOf to its subjects
	stream      atomic.Pointer[streamIdentity] // nil until the stream is known to exist
	missingAt   atomic.Pointer[time.Time]      // when the stream was first found missing
	hadBucket   atomic.Bool
	trimmedAt   atomic.Int64 // Unix nanoseconds
	refusals    [len(features)]atomic.Pointer[refusal]
	limited     atomic.Bool // the stream needs a reserve
	reserve     reserve
	unconfirmed atomic.Bool // the stream may need a repair

	streamConfig atomic.Pointer[jetstream.StreamConfig] // as last read
	batchFailed  broker.Cooldown
	unbatched    unbatchedSet
	roundTrip    atomic.Pointer[roundTrip]
}

// New returns a transport without connecting. Starting the bus reports an invalid Config.
func New(cfg Config) *Transport {
	cfg = cfg.withDefaults()
	return newTransport(cfg, newConnection(cfg))
}

func newTransport(cfg Config, conn *connection) *Transport {
	return &Transport{cfg: cfg, conn: conn, auditor: &broker.Auditor{Logger: cfg.Logger, Interval: cfg.RefreshInterval}}
}

// ForVersion implements transport.Versioned. A version other than v1 has its own stream.
func (t *Transport) ForVersion(version string) transport.Transport {
	t = cmp.Or(t.origin, t)
	if version == broker.DefaultVersion || t.cfg.plainSubjects() {
		return t
	}
	cfg := t.cfg
	cfg.Stream += "_" + broker.Escape(version, "--", broker.IsWordByte)
	v := newTransport(cfg, t.conn)
	v.origin = t
	return v
}

// Traits implements transport.Transport.
func (t *Transport) Traits() transport.Traits {
	return transport.Traits{
		Name:        "nats",
		Destination: cmp.Or(t.cfg.Destination, strings.TrimSuffix(address.Redact(t.cfg.URL), "/")+"/"+t.cfg.Stream),
		Ordered:     true, SingleActive: true, Competing: true, OrderPerTopic: t.cfg.DotNetCAP, Wildcards: true, MaxMessage: t.cfg.MaxMessageBytes,
		PipelinesKeys: true,
	}
}

// Check implements transport.Transport. It creates the stream if that is missing, and replaces an
// unused one that has lost its files.
func (t *Transport) Check(ctx context.Context) error {
	return t.connected(ctx, func(ctx context.Context, js jetstream.JetStream) error {
		if t.hasStream() {
			return t.checkStorage(ctx, js)
		}
		if _, err := js.AccountInfo(ctx); err != nil || !t.unconfirmed.Swap(false) {
			return err
		}
		for _, part := range t.streams() {
			part.unconfirmed.Store(true)
			_ = part.checkStorage(ctx, js) // one stream must not stop the others, and its sends fail anyway
		}
		return nil
	})
}

func (t *Transport) checkStorage(ctx context.Context, js jetstream.JetStream) error {
	stream, err := t.ensureStream(ctx, js)
	if err != nil || !t.unconfirmed.Swap(false) {
		return err
	}
	err = t.try(ctx, featureRepair, func(ctx context.Context) error { return t.repair(ctx, js, stream) })
	if err != nil && !isDenied(err) {
		return fmt.Errorf("stream %s cannot store messages: %w", t.cfg.Stream, err)
	}
	_, err = t.ensureStream(ctx, js)
	return err
}

// Verify implements transport.Verifier. It refuses servers older than 2.10 or without JetStream,
// and a stream that cannot take messages or, without Config.AllowLoss, can lose them.
func (t *Transport) Verify(ctx context.Context) error {
	return t.connected(ctx, func(ctx context.Context, js jetstream.JetStream) error {
		if _, err := js.AccountInfo(ctx); err != nil || !t.hasStream() {
			return err
		}
		stream, err := t.ensureStream(ctx, js)
		if err != nil {
			return err
		}
		cfg := stream.CachedInfo().Config
		if cfg.NoAck {
			return setupError{fmt.Errorf("stream %s has no_ack, so it confirms no message; turn that off", cfg.Name)}
		}
		if err := t.checkSubjects(cfg, "#"); err != nil {
			return setupError{err}
		}
		if err := t.cfg.checkDurability(cfg); err != nil {
			return setupError{err}
		}
		return nil
	})
}

// Close closes the connection. Call it after the bus has stopped.
func (t *Transport) Close() error {
	t.conn.close()
	return nil
}

// connected calls f with a context that ends if the connection is lost or a request is forbidden.
func (t *Transport) connected(ctx context.Context, f func(context.Context, jetstream.JetStream) error) error {
	js, err := t.conn.get(ctx)
	if err == nil {
		ctx, stop := whileConnected(ctx, js.Conn())
		defer stop()
		ctx, unwatch := t.conn.denials.watch(ctx, isEssential)
		defer unwatch()
		if err = f(ctx, js); err != nil {
			err = cmp.Or(context.Cause(ctx), err)
		}
	}
	return classify(err)
}

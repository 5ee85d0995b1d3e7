// Package sqlqueue uses PostgreSQL, MariaDB or MySQL as the broker. It is built on
// watermill-sql, and needs a driver from pgqueue or mysqlqueue.
//
// # Tables
//
// A message is one row, plus a delivery row for each matching group, written in one
// transaction. An ack deletes the delivery, and the last ack deletes the message. There
// are no offsets, so long or late transactions neither block nor hide messages.
//
// Starting a bus only adds groups and bindings; see Unbind and DropGroup. A group
// without consumers keeps its messages; see Config.MaxAge.
//
// # Receivers
//
// Each Receive holds a lease and claims deliveries under its ID, so no lock is held
// while a handler runs. Its claims are released when it returns or the lease expires. It
// polls after a local Send, and otherwise with a backoff up to Config.PollInterval.
//
// # Connections
//
// A Send uses one connection, a Receive up to three (polls, acks, lease renewal), and
// the periodic cleanup one. None is held while idle, and a pool of one is enough. Leases
// can expire if long transactions exhaust a shared pool (Config.DB).
package sqlqueue

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/capbus/gocap/internal/sqltx/pool/conncheck"
	"github.com/capbus/gocap/internal/util/await"
	"github.com/capbus/gocap/transport"
)

const defaultVersion = "v1"

const (
	// endTimeout bounds the cleanup of a receiver: storing its last acks and releasing
	// its lease. Receive waits for it for endWait and Close for closeWait, so that a
	// silent database does not hold up a shutdown.
	endTimeout = 4 * time.Second
	endWait    = 500 * time.Millisecond
	closeWait  = 750 * time.Millisecond
)

// Transport connects to the database on demand. It is safe for concurrent use. Close it
// after the bus has stopped.
type Transport struct {
	*core

	version string
}

var (
	_ transport.Transport = (*Transport)(nil)
	_ transport.Declarer  = (*Transport)(nil)
	_ transport.Versioned = (*Transport)(nil)
	_ message.Publisher   = (*Transport)(nil)
)

// New returns a Transport for version v1; a bus of another version calls ForVersion. New
// opens no connection and does not check the configuration; see Validate.
func New(cfg Config) *Transport {
	c := &core{
		cfg: cfg.withDefaults(), given: cfg, setupLock: make(chan struct{}, 1),
		receivers: map[*receiver]struct{}{}, declared: map[groupKey]transport.Source{},
	}
	c.closed, c.markClosed = context.WithCancel(context.Background()) //nolint:forbidigo // the lifetime of the Transport
	c.pollBytes.Store(maxTakeBytes)
	c.auditor.Logger = c.cfg.Logger
	c.tables = c.cfg.tables()
	c.dialect = newDialect(c)
	return &Transport{core: c, version: defaultVersion}
}

// ForVersion implements transport.Versioned. Versions share the pool and the tables, but
// not their messages.
func (t *Transport) ForVersion(version string) transport.Transport {
	if version == "" {
		version = defaultVersion
	}
	return &Transport{core: t.core, version: version}
}

// Validate returns every problem of the configuration.
func (t *Transport) Validate() error { return t.given.validate() }

// Traits implements transport.Transport.
func (t *Transport) Traits() transport.Traits {
	return transport.Traits{
		Name:          "sqlqueue",
		Destination:   t.cfg.destination(t.version),
		Ordered:       true,
		SingleActive:  true,
		PipelinesKeys: true,
		Routing:       true,
		Wildcards:     true,
		MaxTopic:      transport.MaxTopicBytes,
		MaxMessage:    t.cfg.MaxMessageBytes,
	}
}

// Check connects, creates or verifies the tables if necessary, and tests that the
// database accepts writes. The error wraps transport.ErrUnavailable while the database
// is unreachable or read-only.
func (t *Transport) Check(ctx context.Context) error {
	ctx, cancel := t.untilClosed(ctx)
	defer cancel()
	if err := t.readyWithState(ctx); err != nil {
		return err
	}
	// This matches no row. Unlike reading a setting, a rejected write also makes the
	// pool drop its connections to a server that has become a replica.
	_, err := t.exec(ctx, `DELETE FROM `+t.tables.receivers+` WHERE id = -1`)
	return t.classify(err)
}

// Close ends running calls with transport.ErrUnavailable and closes the pool, unless it
// is Config.DB. It returns within a second; if the database does not reply, the
// connections are closed in the background.
func (t *Transport) Close() error {
	c := t.core
	c.mu.Lock()
	c.markClosed()
	for r := range c.receivers {
		r.lose(errClosed)
	}
	c.mu.Unlock()
	var err error
	if await.Within(closeWait, func() { err = c.closePool() }) {
		return err
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	for r := range c.receivers {
		if r.delivering.Load() {
			return errors.New("sqlqueue: close: a Receive is blocked in its deliver callback")
		}
	}
	return nil
}

// closePool lets the receivers clean up first.
func (c *core) closePool() error {
	await.Within(endTimeout, c.ended.Wait)
	if c.db == nil || c.cfg.DB != nil { // db is not set after Close
		return nil
	}
	return conncheck.Close(c.db)
}

// LogValue shows the settings without user and password.
func (t *Transport) LogValue() slog.Value { return t.given.LogValue() }

// String formats LogValue.
func (t *Transport) String() string {
	return fmt.Sprintf("sqlqueue %s", t.cfg.destination(t.version))
}

// GoString is like String.
func (t *Transport) GoString() string { return t.String() }

package gormstore

import (
	"context"
	"database/sql"
	"slices"
	"time"

	"github.com/capbus/gocap/internal/sqltx/database/durable"
	"github.com/capbus/gocap/storage/gormstore/internal/dialect"
)

const splitReadsRisk = "plain reads on the store's pool reach a read-only server while its transactions do not, so a proxy seems to send reads to a replica; " +
	"if that lags, messages are sent and handled again; turn read splitting off for this user, or connect to the primary"

const (
	// splitSamples bounds the reads of one check. A proxy may send only some of them to a replica.
	splitSamples = 16
	// splitEvidence is how often a read must differ from the transaction after it. A promotion explains only one difference.
	splitEvidence = 3
	// splitTimeout keeps a crowded pool from failing the check.
	splitTimeout = time.Second
)

// refusesReads reports whether polls must not use their results, because those may be stale.
func (s *Store) refusesReads() bool { return s.splitReads.Load() && !s.cfg.AllowLoss }

// poll runs a read whose rows the engines send or handle, and retries transient errors. While the store refuses its reads,
// poll repeats the audit instead, so that the engines resume once the proxy is corrected.
func (s *Store) poll(ctx context.Context, read func() error) error {
	return s.retryTransient(ctx, func() error {
		if s.refusesReads() {
			s.auditReads(ctx)
		}
		if s.refusesReads() {
			return durable.Refusal(splitReadsRisk)
		}
		return read()
	})
}

// auditReads updates splitReads, and leaves it unchanged after an error.
func (s *Store) auditReads(ctx context.Context) {
	d, ok := s.d.(dialect.ReadOnlyReporter)
	if !ok {
		return
	}
	if !s.splitReads.Load() && !s.meetsReplica(ctx, d) {
		return
	}
	ctx, cancel := context.WithTimeout(ctx, splitTimeout)
	defer cancel()
	if split, err := s.readsDiffer(ctx, d); err == nil {
		s.splitReads.Store(split)
	}
}

// meetsReplica reports whether a plain read reaches a read-only server. It takes several samples the first
// time, which decides whether a bus starts, and one later.
func (s *Store) meetsReplica(ctx context.Context, d dialect.ReadOnlyReporter) bool {
	samples := splitSamples
	if s.readsAudited.Load() {
		samples = 1
	}
	for range samples {
		if readOnly, err := isReadOnly(ctx, d, s.reader); err != nil || readOnly {
			return err == nil
		}
	}
	s.readsAudited.Store(true)
	return false
}

// readsDiffer stays on one connection, because after a failover a pool can have connections to both servers.
// That is not possible if a wrapper hides the *sql.DB.
func (s *Store) readsDiffer(ctx context.Context, d dialect.ReadOnlyReporter) (bool, error) {
	var plain dialect.Querier = s.reader
	begin := s.beginWith
	if s.sqlDB != nil {
		conn, err := s.sqlDB.Conn(ctx)
		if err != nil {
			return false, err
		}
		defer conn.Close() //nolint:errcheck // it only returns the connection
		plain = conn
		begin = func(ctx context.Context, opts *sql.TxOptions) (dialect.Tx, error) { return conn.BeginTx(ctx, opts) }
	}
	differences := 0
	for i := 0; i < splitSamples && differences < splitEvidence; i++ {
		readOnly, err := isReadOnly(ctx, d, plain)
		if err != nil {
			return false, err
		}
		if !readOnly {
			continue
		}
		tx, err := begin(ctx, nil)
		if err != nil {
			return false, err
		}
		if readOnly, err = s.isReadOnlyTx(ctx, d, tx); err != nil || readOnly {
			return false, err
		}
		differences++
	}
	return differences == splitEvidence || differences > 0 && s.splitReads.Load(), nil
}

// isReadOnlyTx ends tx. It begins with an empty write, because some proxies use a replica until a transaction writes.
func (s *Store) isReadOnlyTx(ctx context.Context, d dialect.ReadOnlyReporter, tx dialect.Tx) (bool, error) {
	defer s.rollback(ctx, tx) //nolint:errcheck // it has changed nothing
	if err := s.d.CheckWritable(ctx, storePool{tx, s}); err != nil {
		return false, err
	}
	return isReadOnly(ctx, d, tx)
}

func isReadOnly(ctx context.Context, d dialect.ReadOnlyReporter, db dialect.Querier) (bool, error) {
	answers, err := dialect.ReadAll[bool](ctx, db, d.ReadOnly())
	return slices.Contains(answers, true), err
}

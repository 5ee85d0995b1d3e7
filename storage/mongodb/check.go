package mongodb

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/internal/risk"
)

// minWireVersion is that of MongoDB 5.0, the first with snapshot reads outside a transaction.
const minWireVersion = 13

// defaultTxLifetime is assumed if the user may not read transactionLifetimeLimitSeconds, and behind a mongos.
const defaultTxLifetime = 60

// Check implements storage.Storage. It fails if the server cannot keep the guarantees, with
// ErrSchema if the collections or indexes are not what the store needs, and with
// storage.ErrNotWritable if a majority write to the outbox fails.
func (s *Store) Check(ctx context.Context) error {
	return s.do(ctx, "check", func(ctx context.Context) error {
		if err := s.verify(ctx); err != nil {
			return err
		}
		if err := s.awaitMajority(ctx); err != nil {
			return fmt.Errorf("%w: %w", storage.ErrNotWritable, err)
		}
		return nil
	})
}

// Risks implements storage.Auditor.
func (s *Store) Risks() []storage.Risk {
	if risks := s.risks.Load(); risks != nil {
		return risk.Guarantees(*risks...)
	}
	return nil
}

// TxTimeLimit implements storage.TxExpirer. It is transactionLifetimeLimitSeconds.
func (s *Store) TxTimeLimit() time.Duration {
	return time.Duration(cmp.Or(s.txLifetime.Load(), defaultTxLifetime)) * time.Second
}

// MaxTxAge implements storage.TxExpirer. The server checks for expired transactions twice in
// each TxTimeLimit.
func (s *Store) MaxTxAge() time.Duration { return s.TxTimeLimit() * 3 / 2 }

func (s *Store) verify(ctx context.Context) error {
	if err := s.checkServer(ctx); err != nil {
		return err
	}
	risks, err := s.concernRisks(ctx)
	if err != nil {
		return err
	}
	hidden, err := s.driverRisks(ctx)
	if err != nil {
		return err
	}
	skew, err := s.skewRisks(ctx)
	if err != nil {
		return err
	}
	s.risks.Store(new(slices.Concat(risks, hidden, skew)))
	err = s.checkSchema(ctx, s.schema())
	s.verified.Store(err == nil)
	return err
}

// checkServer skips the settings that the user may not read.
func (s *Store) checkServer(ctx context.Context) error {
	var hello struct {
		SetName        string `bson:"setName"`
		Msg            string `bson:"msg"`
		MaxWireVersion int    `bson:"maxWireVersion"`
	}
	switch err := s.admin(ctx, "hello", 1, &hello); {
	case err != nil:
		return err
	case hello.Msg == "isdbgrid" && hello.MaxWireVersion < minShardedWireVersion:
		return errors.New("the sharded cluster is older than MongoDB 7.0, so a commit can return before every shard has applied it; upgrade it")
	case hello.Msg == "isdbgrid": // a mongos does not know the settings of the shards
		s.sharded.Store(true)
		return nil
	case hello.SetName == "":
		return errors.New("the server is not a member of a replica set, so it has no transactions; start mongod with --replSet and run rs.initiate(), which also works with one member")
	case hello.MaxWireVersion < minWireVersion:
		return errors.New("the server is older than MongoDB 5.0, so it has no snapshot reads; upgrade it")
	}
	var set struct {
		Config struct {
			Journaled *bool `bson:"writeConcernMajorityJournalDefault"`
		} `bson:"config"`
	}
	if s.admin(ctx, "replSetGetConfig", 1, &set) == nil && set.Config.Journaled != nil && !*set.Config.Journaled {
		return errors.New("the replica set confirms majority writes before they are on disk, so a power failure can lose messages; " +
			"set writeConcernMajorityJournalDefault to true with rs.reconfig()")
	}
	var parameters struct {
		TxLifetime int64 `bson:"transactionLifetimeLimitSeconds"`
	}
	if s.admin(ctx, "getParameter", 1, &parameters, fields("transactionLifetimeLimitSeconds")...) == nil {
		s.txLifetime.Store(parameters.TxLifetime)
	}
	return nil
}

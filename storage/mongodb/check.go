package mongodb

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/capbus/gocap/storage"
)

// minWireVersion is that of MongoDB 5.0, the first with snapshot reads outside a transaction.
const minWireVersion = 13

// defaultTxLifetime is assumed if the user may not read transactionLifetimeLimitSeconds.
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
func (s *Store) Risks() []string {
	if risks := s.risks.Load(); risks != nil {
		return *risks
	}
	return nil
}

// MaxTxAge implements storage.TxExpirer. The server looks for expired transactions twice in
// each transactionLifetimeLimitSeconds.
func (s *Store) MaxTxAge() time.Duration {
	return time.Duration(cmp.Or(s.txLifetime.Load(), defaultTxLifetime)) * time.Second * 3 / 2
}

func (s *Store) verify(ctx context.Context) error {
	risks, err := s.checkServer(ctx)
	if err != nil {
		return err
	}
	s.risks.Store(&risks)
	err = s.checkSchema(ctx, s.schema())
	s.verified.Store(err == nil)
	return err
}

// checkServer skips the settings that the user may not read.
func (s *Store) checkServer(ctx context.Context) (risks []string, err error) {
	var hello struct {
		SetName        string   `bson:"setName"`
		Msg            string   `bson:"msg"`
		MaxWireVersion int      `bson:"maxWireVersion"`
		Arbiters       []string `bson:"arbiters"`
	}
	switch err := s.admin(ctx, "hello", 1, &hello); {
	case err != nil:
		return nil, err
	case hello.Msg == "isdbgrid":
		return nil, errors.New("the server is a mongos, and the store cannot order messages across shards; connect to a replica set")
	case hello.SetName == "":
		return nil, errors.New("the server is not a member of a replica set, so it has no transactions; start mongod with --replSet and run rs.initiate(), which also works with one member")
	case hello.MaxWireVersion < minWireVersion:
		return nil, errors.New("the server is older than MongoDB 5.0, so it has no snapshot reads; upgrade it")
	}
	var set struct {
		Config struct {
			Journaled *bool `bson:"writeConcernMajorityJournalDefault"`
		} `bson:"config"`
	}
	if s.admin(ctx, "replSetGetConfig", 1, &set) == nil && set.Config.Journaled != nil && !*set.Config.Journaled {
		return nil, errors.New("the replica set confirms majority writes before they are on disk, so a power failure can lose messages; " +
			"set writeConcernMajorityJournalDefault to true with rs.reconfig()")
	}
	var parameters struct {
		TxLifetime int64 `bson:"transactionLifetimeLimitSeconds"`
	}
	if s.admin(ctx, "getParameter", 1, &parameters, fields("transactionLifetimeLimitSeconds")...) == nil {
		s.txLifetime.Store(parameters.TxLifetime)
	}
	var defaults struct {
		WriteConcern struct {
			W any `bson:"w"`
		} `bson:"defaultWriteConcern"`
	}
	weak := len(hello.Arbiters) > 0 // the server's own default is then usually 1
	if s.admin(ctx, "getDefaultRWConcern", 1, &defaults) == nil {
		weak = defaults.WriteConcern.W != "majority"
	}
	if weak {
		risks = append(risks, "the default write concern is not majority, so an election can undo a committed transaction of the application, "+
			"with its messages; give each transaction majority write concern, or run setDefaultRWConcern")
	}
	return risks, nil
}

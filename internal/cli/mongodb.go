package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"go.mongodb.org/mongo-driver/v2/bson"
	"go.mongodb.org/mongo-driver/v2/mongo"
	"go.mongodb.org/mongo-driver/v2/mongo/options"
	"go.mongodb.org/mongo-driver/v2/mongo/readpref"

	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/mongodb"
)

// mongoConnectTimeout allows for an election. The driver would try a closed port for 30 s.
const mongoConnectTimeout = 15 * time.Second

// mongoStore is a backend on MongoDB.
type mongoStore struct {
	*mongodb.Store

	prefix string
}

func (l location) openMongoDB() (backend, error) {
	if l.schema != "" {
		return nil, exitf(ExitUsage, "MongoDB has no schemas; name the database in the URL, and leave out --schema and GOCAP_SCHEMA")
	}
	store, err := mongodb.Open(l.address, mongodb.Config{CollectionPrefix: l.prefix})
	return mongoStore{store, cmp.Or(l.prefix, "cap_")}, err
}

func (mongoStore) name() string { return "mongodb" }

func (s mongoStore) ping(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, mongoConnectTimeout)
	defer cancel()
	if err := s.Database().Client().Ping(ctx, readpref.Primary()); err != nil {
		return fmt.Errorf("connect to MongoDB: %w", err)
	}
	return nil
}

// exists matters because a missing collection reads as an empty one.
func (s mongoStore) exists(ctx context.Context) error {
	outbox := s.prefix + "published"
	found, err := s.hasCollection(ctx, outbox)
	if err == nil && !found {
		err = fmt.Errorf("the database %s has no collection %s", s.Database().Name(), outbox)
	}
	return err
}

func (s mongoStore) hasCollection(ctx context.Context, name string) (bool, error) {
	found, err := s.Database().ListCollectionNames(ctx, bson.M{"name": name}, options.ListCollections().SetAuthorizedCollections(true))
	return len(found) > 0, err
}

// withSchedules adds the collection of schedules to names if it exists. A role need not cover it otherwise.
func (s mongoStore) withSchedules(ctx context.Context, names ...string) []string {
	if found, _ := s.hasCollection(ctx, s.prefix+"schedules"); found { // the check of the schema reports an error
		return append(names, "schedules")
	}
	return names
}

func (mongoStore) sql() (sqlStore, error) {
	return sqlStore{}, exitf(ExitUsage, "MongoDB has no SQL to print; 'gocap migrate up', 'gocap migrate sagas' and 'gocap migrate schedules' create the indexes")
}

// migrations lists the whole schema as one step.
func (s mongoStore) migrations(ctx context.Context) ([]migration, error) {
	err := s.Check(ctx)
	pending := errors.Is(err, mongodb.ErrSchema)
	if err != nil && !pending && !errors.Is(err, storage.ErrNotWritable) {
		return nil, err
	}
	return []migration{listedMigration(1, "collections and indexes", pending)}, nil
}

// mongoPrivilege is an entry in the reply to connectionStatus.
type mongoPrivilege struct {
	Resource struct {
		DB, Collection *string // an empty name stands for all
		AnyResource    bool
	}
	Actions []string
}

func (p mongoPrivilege) allows(action, db, collection string) bool {
	covers := func(pattern *string, name string) bool { return pattern != nil && (*pattern == "" || *pattern == name) }
	return (p.Resource.AnyResource || covers(p.Resource.DB, db) && covers(p.Resource.Collection, collection)) &&
		(slices.Contains(p.Actions, action) || slices.Contains(p.Actions, "anyAction"))
}

func (s mongoStore) checkPrivileges(ctx context.Context) ([]finding, error) {
	var status struct {
		AuthInfo struct {
			AuthenticatedUsers          []struct{ User, DB string }
			AuthenticatedUserPrivileges []mongoPrivilege
		}
	}
	db := s.Database()
	if err := db.RunCommand(ctx, bson.D{{Key: "connectionStatus", Value: 1}, {Key: "showPrivileges", Value: true}}).Decode(&status); err != nil {
		return nil, err
	}
	if len(status.AuthInfo.AuthenticatedUsers) == 0 {
		const unauthorized = 13
		var refusal mongo.CommandError
		if errors.As(s.exists(ctx), &refusal) && refusal.Code == unauthorized {
			return []finding{problem("the server requires a login", "Put user:password@ before the host in --db or GOCAP_DB.")}, nil
		}
		return nil, nil
	}
	names := s.withSchedules(ctx, "published", "received", "chunks", "instances", "locks", "metadata")
	var denied []string
	for _, action := range []string{"find", "insert", "update", "remove", "listIndexes"} {
		for _, name := range names {
			allows := func(p mongoPrivilege) bool { return p.allows(action, db.Name(), s.prefix+name) }
			if !slices.ContainsFunc(status.AuthInfo.AuthenticatedUserPrivileges, allows) {
				denied = append(denied, action)
				break
			}
		}
	}
	if len(denied) == 0 {
		return nil, nil
	}
	user := status.AuthInfo.AuthenticatedUsers[0]
	return []finding{problem(fmt.Sprintf("%s is denied on collections %s* of %s", strings.Join(denied, ", "), s.prefix, db.Name()),
		fmt.Sprintf("db.getSiblingDB(%q).grantRolesToUser(%q, [{role: \"readWrite\", db: %q}])", user.DB, user.User, db.Name()))}, nil
}

package mongodb_test

import (
	"errors"
	"net/url"
	"strings"
	"testing"
	"time"

	"go.mongodb.org/mongo-driver/v2/bson"

	"github.com/capbus/gocap/internal/testenv"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/mongodb"
	"github.com/capbus/gocap/storage/storagetest"
)

// wantRefusal expects the same refusal from each step of a start.
func wantRefusal(t *testing.T, s *mongodb.Store, want string) {
	t.Helper()
	_, joinErr := s.Join(t.Context(), storage.Instance{Box: storage.Inbox, Version: "v1", Lease: time.Hour})
	for _, err := range []error{joinErr, s.Migrate(t.Context()), s.Check(t.Context())} {
		if err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

func TestStandaloneServerIsRefused(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	wantRefusal(t, openStore(t, testenv.StartMongoDBStandalone(t).DSN), "start mongod with --replSet")
}

func TestSettingsOfTheReplicaSet(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	ctx, server := t.Context(), testenv.StartMongoDB(t, "transactionLifetimeLimitSeconds=10")
	s := openStore(t, server.DSN)
	must(t, s.Migrate(ctx))
	if must(t, s.Check(ctx)); len(s.Risks()) > 0 || s.MaxTxAge() != 15*time.Second {
		t.Errorf("the risks are %q, and a transaction lasts %s", s.Risks(), s.MaxTxAge())
	}
	command(t, s, true, `{"setDefaultRWConcern": 1, "defaultWriteConcern": {"w": 1}}`)
	if must(t, s.Check(ctx)); len(s.Risks()) != 1 {
		t.Errorf("with a weak default, the risks are %q", s.Risks())
	}
	admin := s.Database().Client().Database("admin")
	var set struct{ Config bson.M }
	must(t, admin.RunCommand(ctx, bson.M{"replSetGetConfig": 1}).Decode(&set))
	set.Config["version"], set.Config["writeConcernMajorityJournalDefault"] = 100, false
	must(t, admin.RunCommand(ctx, bson.M{"replSetReconfig": set.Config}).Err())
	wantRefusal(t, openStore(t, server.DSN), "set writeConcernMajorityJournalDefault to true")
}

func TestUnusableCollectionsAreRefused(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	for want, setup := range map[string]string{
		"option capped":      `{"create": "cap_published", "capped": true, "size": 4096}`,
		"option collation":   `{"create": "cap_received", "collation": {"locale": "en", "strength": 1}}`,
		"option viewOn":      `{"create": "cap_locks", "viewOn": "x", "pipeline": []}`,
		"deletes documents":  `{"createIndexes": "cap_published", "indexes": [{"name": "ttl", "key": {"added": 1}, "expireAfterSeconds": 0}]}`,
		"another definition": `{"createIndexes": "cap_received", "indexes": [{"name": "identity_v1", "key": {"version": 1, "group": 1, "subscriber": 1, "topic": 1, "message_id": 1}}]}`,
	} {
		s := openStore(t, testenv.MongoDB(t))
		command(t, s, false, setup)
		wantRefusal(t, s, want)
	}
}

func TestMigrateRecordsItsStepsAndRestoresIndexes(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	ctx, s := t.Context(), newStore(t)
	if _, err := s.SagaDefinitions(ctx, "order", "running"); !errors.Is(err, storage.ErrNoSagas) {
		t.Errorf("without the collection of sagas: %v", err)
	}
	must(t, s.MigrateSagas(ctx))
	wantDocuments(t, s, "cap_migrations", 2)
	command(t, s, false, `{"dropIndexes": "cap_received", "index": "identity_v1"}`)
	if err := s.Check(ctx); !errors.Is(err, mongodb.ErrSchema) || !strings.Contains(err.Error(), "identity_v1") {
		t.Errorf("without the unique index: %v", err)
	}
	must(t, s.Migrate(ctx))
	must(t, s.Check(ctx))

	m := join(t, s, storage.Inbox)
	must(t, s.Database().Drop(ctx))
	if err := m.Beat(ctx); !errors.Is(err, storage.ErrLost) {
		t.Errorf("beat in a dropped database: %v", err)
	}
	if _, err := s.Join(ctx, storage.Instance{Box: storage.Inbox, Version: "v1", Lease: time.Hour}); !errors.Is(err, mongodb.ErrSchema) {
		t.Errorf("join in a dropped database: %v", err)
	}
}

// The role is that of docs/mongodb.md.
func TestConformanceWithLeastPrivileges(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	server := testenv.StartMongoDBWithAuth(t)
	root := openStore(t, server.DSN)
	must(t, root.Migrate(t.Context()))
	must(t, root.MigrateSagas(t.Context()))
	db := root.Database().Name()
	privileges := `{"resource": {"db": "` + db + `", "collection": ""}, "actions": ["listCollections"]}`
	for _, name := range []string{"published", "received", "chunks", "instances", "locks", "metadata", "sagas"} {
		privileges += `, {"resource": {"db": "` + db + `", "collection": "cap_` + name + `"}, "actions": ["find", "insert", "update", "remove", "listIndexes"]}`
	}
	command(t, root, false, `{"createRole": "gocap", "roles": [], "privileges": [`+privileges+`]}`)
	command(t, root, false, `{"createUser": "app", "pwd": "p@ss/word", "roles": ["gocap"]}`)
	s, err := mongodb.Open("mongodb://"+url.UserPassword("app", "p@ss/word").String()+"@"+server.Addr+"/"+db+"?directConnection=true", mongodb.Config{})
	must(t, err)
	t.Cleanup(func() { must(t, s.Close()) })
	storagetest.Run(t, func(testing.TB) storage.Storage { return s }, storagetest.RequireAll())
}

func TestInvalidArguments(t *testing.T) {
	t.Parallel()
	for address, want := range map[string]string{
		"mongodb://app:hunter2@127.0.0.1:1":                    "must name a database",
		"mongodb://app:hunter2@127.0.0.1:1/a.b":                "must name a database",
		"mongodb://app:hunter2@127.0.0.1:1/db?maxPoolSize=big": "check its parameters",
		"mongodb://app:1/hunter2@127.0.0.1:1/db":               "has an @ after a /",
		"postgres://app:hunter2@127.0.0.1:1/db":                "mongodb: open",
	} {
		if _, err := mongodb.Open(address, mongodb.Config{}); err == nil || !strings.Contains(err.Error(), want) || strings.Contains(err.Error(), "hunter2") {
			t.Errorf("%s: got %v, want %q", address, err, want)
		}
	}
	s := mongodb.New(nil, mongodb.Config{CollectionPrefix: "system."})
	_, bindErr := s.Bind(nil)
	_, beginErr := s.Begin(t.Context())
	for _, err := range []error{s.Validate(), s.Check(t.Context()), s.Migrate(t.Context()), bindErr, beginErr} {
		if err == nil || !strings.Contains(err.Error(), "CollectionPrefix") || !strings.Contains(err.Error(), "database is nil") {
			t.Errorf("got %v", err)
		}
	}
	must(t, s.Close())
}

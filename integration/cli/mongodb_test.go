package cli

import (
	"context"
	"fmt"
	"strings"
	"testing"

	"go.mongodb.org/mongo-driver/v2/bson"

	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/cli"
	"github.com/capbus/gocap/internal/testkit/testenv"
)

func TestMigrationsOnMongoDB(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	s := shell{t: t, dsn: harness.NewMongoDB(t)}
	db := harness.MongoDatabase(t, s.dsn)
	s.wantNoTables("gocap migrate up")
	s.run(cli.ExitProblems, "migrate status").has("pending")
	s.run(cli.ExitUsage, "migrate sql").has("no SQL")
	s.run(cli.ExitUsage, "stats --schema cap").has("no schemas")
	if names, err := db.ListCollectionNames(t.Context(), bson.D{}); err != nil || len(names) > 0 {
		t.Fatalf("collections after read commands: %v, %v", names, err)
	}
	s.run(0, "migrate up").has("applied")
	s.run(0, "migrate status")
	s.run(cli.ExitUsage, "migrate sagas --sql").has("no SQL")
	s.run(0, "doctor").has("connected to mongodb", "ok schema", "no instance is running", "with indexes", "cap_received")

	s.run(cli.ExitFailure, "stats --table-prefix other_").has("no collection other_published")
	s.run(0, "migrate up --table-prefix other_")
	s.run(0, "doctor --table-prefix other_").has("ok schema")

	harness.Must(t, db.Collection("cap_received").Indexes().DropAll(t.Context()))
	s.run(cli.ExitProblems, "doctor").has("problem schema")
	s.run(0, "migrate up")
	s.run(0, "doctor")
}

func TestDoctorRefusesAStandaloneMongoDB(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	s := shell{t: t, dsn: harness.MongoURL(t, testenv.StartMongoDBStandalone(t).DSN, "shop")}
	s.run(cli.ExitProblems, "doctor").has("replica set")
	s.run(cli.ExitFailure, "migrate up").has("replica set")
}

func TestMongoDBWithALogin(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	server := testenv.StartMongoDBWithAuth(t)
	root := shell{t: t, dsn: harness.MongoURL(t, server.DSN, "shop")}
	root.run(0, "migrate up")
	root.run(0, "doctor").has("none is missing")
	db := harness.MongoDatabase(t, root.dsn)
	command := func(ctx context.Context, name string, more ...bson.E) {
		harness.Must(t, db.RunCommand(ctx, append(bson.D{{Key: name, Value: "ann"}}, more...)).Err())
	}
	const password = "hun@ter:2"
	as := func(login string) shell {
		return shell{t: t, dsn: fmt.Sprintf("mongodb://%s%s/shop?directConnection=true", login, server.Addr)}
	}
	command(t.Context(), "createUser", bson.E{Key: "pwd", Value: password}, bson.E{Key: "roles", Value: bson.A{"read"}})

	ann := as("ann:" + password + "@")
	for _, line := range []string{"stats", "list", "failures", "instances", "audit", "export", "saga list", "migrate status"} {
		ann.run(0, line)
	}
	ann.run(cli.ExitFailure, "pause --force g")
	ann.run(cli.ExitProblems, "doctor").has("insert, update, remove is denied", `db.getSiblingDB("shop").grantRolesToUser("ann", [{role: "readWrite", db: "shop"}])`)
	command(t.Context(), "grantRolesToUser", bson.E{Key: "roles", Value: bson.A{"readWrite"}})
	ann.run(0, "doctor").has("none is missing")

	as("").run(cli.ExitProblems, "doctor").has("requires a login")
	if o := as("ann:hunter3@").run(cli.ExitProblems, "doctor"); !o.contains("problem connection") || o.contains("hunter") {
		t.Errorf("with a wrong password, doctor prints:\n%s", o.stdout)
	}
}

// The SRV addresses are refused before any name is looked up.
func TestMongoDBPasswordsAreNotPrinted(t *testing.T) {
	t.Parallel()
	closed := fmt.Sprint("127.0.0.1:", testenv.FreePort(t))
	for _, dsn := range []string{
		"mongodb://shop:hunter2@HOST/shop", "mongodb://shop:hunter2@HOST", "mongodb://shop:hunter2/shop", "mongodb://shop:hunter2%@HOST/shop",
		"mongodb://shop:a@b/hunter2@HOST/shop", "mongodb://shop:hunter2@HOST/shop?w=-1", "mongodb://HOST/shop?tlsCertificateKeyFilePassword=hunter2%",
		"mongodb://HOST/shop?authMechanismProperties=hunter2", "mongodb+srv://shop:hunter2@HOST/shop", "mongodb+srv://shop:hunter2@HOST,HOST/shop",
	} {
		s := shell{t: t, dsn: strings.ReplaceAll(dsn, "HOST", closed)}
		for _, line := range []string{"stats", "doctor", "stats " + s.dsn} {
			if o := s.try(line + " --timeout 10ms"); o.code == 0 || o.contains("hunter2") {
				t.Errorf("gocap %s on %s exits with %d:\n%s%s", line, dsn, o.code, o.stdout, o.stderr)
			}
		}
	}
}

package testenv

import (
	"context"
	"crypto/rand"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"
)

const mongoSetName = "rs"

// MongoDB is the URL, without a database, of the tests' replica set. Its account may create
// databases, and use test commands such as failCommand.
func MongoDB(tb testing.TB) string {
	tb.Helper()
	return mongoDB().Address(tb)
}

// StartMongoDB runs a replica set of one member for one test. Settings are server parameters,
// such as "transactionLifetimeLimitSeconds=5", or options with their dashes, such as "--maxConns=20".
func StartMongoDB(tb testing.TB, settings ...string) *Server {
	tb.Helper()
	return startForTest(tb, mongoDB(), own{settings: settings})
}

// StartMongoDBStandalone runs a MongoDB server without replication for one test.
func StartMongoDBStandalone(tb testing.TB) *Server {
	tb.Helper()
	k := mongoDB()
	needPrograms(tb, k)
	k.process = func(o own) (node, error) { return mongoProcess(o) }
	k.ready = mongoAnswers
	return startForTest(tb, k, own{})
}

// StartMongoDBWithAuth is as StartMongoDB, but clients must log in. The DSN has the account root
// of the database admin, with a random password.
func StartMongoDBWithAuth(tb testing.TB, settings ...string) *Server {
	tb.Helper()
	needPrograms(tb, mongoDB())
	keyFile := filepath.Join(tb.TempDir(), "key")
	if err := os.WriteFile(keyFile, []byte(rand.Text()), 0o600); err != nil {
		tb.Fatal(err)
	}
	s := StartMongoDB(tb, append([]string{"--keyFile=" + keyFile}, settings...)...)
	password := rand.Text()
	if _, err := mongoCommand(tb.Context(), s.Addr, `{"createUser": "root", "pwd": "`+password+`", "roles": ["root"]}`); err != nil {
		tb.Fatal(err)
	}
	s.DSN = mongoURL("root:"+password+"@"+s.Addr) + "&authSource=admin"
	return s
}

func mongoDB() Kind {
	const spec = "mongodb=8.3.7"
	return Kind{
		Name:      "MongoDB",
		Variable:  "GOCAP_MONGODB_URL",
		Default:   mongoURL("127.0.0.1:27017"),
		BinFolder: "GOCAP_MONGODB_BIN",
		Conda:     spec,
		programs:  condaProgram("mongod", spec),
		service:   "mongodb",
		dsn:       mongoURL,
		config:    func(o own) (string, error) { return strings.Join(mongoOptions(o), " "), nil },
		process:   func(o own) (node, error) { return mongoProcess(o, "--replSet="+mongoSetName) },
		ready:     mongoIsPrimary,
	}
}

func mongoURL(addr string) string { return "mongodb://" + addr + "/?directConnection=true" }

// mongoOptions returns the defaults and the settings that replace them, as arguments.
func mongoOptions(o own) []string {
	all := slices.Concat([]string{
		"--wiredTigerCacheSizeGB=2", // an upper limit; a transaction of 64 MiB fails with 0.5
		"enableTestCommands=1",
		"diagnosticDataCollectionEnabled=false",
		"shutdownTimeoutMillisForSignaledShutdown=100",
	}, o.settings)
	var args []string
	for i, setting := range all {
		name, _, _ := strings.Cut(setting, "=")
		if slices.ContainsFunc(all[i+1:], func(later string) bool { return strings.HasPrefix(later, name+"=") }) {
			continue
		}
		if !strings.HasPrefix(setting, "--") {
			setting = "--setParameter=" + setting
		}
		args = append(args, setting)
	}
	return args
}

func mongoProcess(o own, more ...string) (node, error) {
	program, err := mongoDB().find("mongod")
	if err != nil {
		return nil, err
	}
	data := filepath.Join(o.dir, "data")
	if err := os.Mkdir(data, 0o700); err != nil {
		return nil, err
	}
	args := slices.Concat([]string{
		"sh", "-c", `ulimit -n 64000 || ulimit -n "$(ulimit -Hn)"; exec "$0" "$@"`, // each index is an open file
		program, "--bind_ip=127.0.0.1", "--port=" + strconv.Itoa(o.port), "--dbpath=" + data, "--nounixsocket", "--quiet",
	}, more, mongoOptions(o))
	return &process{dir: o.dir, args: args, env: environment(o.dir), watch: o.watch, end: syscall.SIGTERM, grace: 30 * time.Second}, nil
}

// A mongoReply has the fields of the command hello that tell a member's state.
type mongoReply struct {
	SetName string `json:"setName"`
	Primary bool   `json:"isWritablePrimary"`
}

// mongoCommand runs a command, given as JSON, on the database admin of one server.
func mongoCommand(ctx context.Context, addr, command string) (reply mongoReply, err error) {
	out, err := services(ctx, mongoURL(addr), "-mongodb", command)
	if err != nil {
		return reply, fmt.Errorf("testenv: MongoDB on %s: %w", addr, err)
	}
	return reply, json.Unmarshal(out, &reply)
}

func mongoHello(ctx context.Context, addr string) (mongoReply, error) {
	return mongoCommand(ctx, addr, `{"hello": 1}`)
}

func mongoAnswers(ctx context.Context, addr string) error {
	_, err := mongoHello(ctx, addr)
	return err
}

// mongoIsPrimary makes a new server a replica set of its own, and returns nil once it takes writes.
func mongoIsPrimary(ctx context.Context, addr string) error {
	hello, err := mongoHello(ctx, addr)
	if err != nil || hello.Primary {
		return err
	}
	if hello.SetName == "" {
		_, err = mongoCommand(ctx, addr, `{"replSetInitiate": {}}`)
	}
	return errors.Join(errors.New("it is not the primary yet"), err)
}

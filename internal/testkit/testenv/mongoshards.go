package testenv

import (
	"context"
	"fmt"
	"strconv"
	"strings"
	"syscall"
	"testing"
	"time"
)

// The names of the shards of a ShardedCluster.
const (
	ReplicatedShard = mongoSetName
	SingleShard     = "single"
)

// A ShardedCluster is a MongoDB cluster of a test's own.
type ShardedCluster struct {
	URL        string      // of both routers, without a database
	Routers    []*Server   // two mongos
	Replicated *ReplicaSet // a shard that survives the loss of a member
	Single     *Server     // a shard of one member
}

// StartMongoDBShardedCluster runs a config server, two shards and two routers for one test.
// The balancer is off, so chunks move only when the test moves them.
func StartMongoDBShardedCluster(tb testing.TB) *ShardedCluster {
	tb.Helper()
	needPrograms(tb, mongoRouter())
	config := startMongoNode(tb, mongoSetOfOne("config", "--configsvr"), own{})
	c := &ShardedCluster{
		Single:     startMongoNode(tb, mongoSetOfOne(SingleShard, "--shardsvr"), own{}),
		Replicated: StartMongoDBReplicaSet(tb, "--shardsvr"),
	}
	var routers, members []string
	for range 2 {
		router := startMongoNode(tb, mongoRouter(), own{target: "config/" + config.Addr})
		c.Routers = append(c.Routers, router)
		routers = append(routers, router.Addr)
	}
	c.URL = "mongodb://" + strings.Join(routers, ",") + "/?directConnection=false"
	for _, m := range c.Replicated.Members {
		members = append(members, m.Addr)
	}
	ctx, cancel := context.WithTimeout(tb.Context(), startTimeout)
	defer cancel()
	for _, command := range []string{
		`{"balancerStop": 1}`,
		fmt.Sprintf(`{"addShard": "%s/%s"}`, SingleShard, c.Single.Addr),
		fmt.Sprintf(`{"addShard": "%s/%s"}`, ReplicatedShard, strings.Join(members, ",")),
	} {
		err := until(ctx, func() error {
			_, err := mongoCommand(ctx, routers[0], command)
			return err
		})
		if err != nil {
			tb.Fatal(err)
		}
	}
	return c
}

// startMongoNode kills the node after the test, because an orderly stop would wait for those that have gone.
func startMongoNode(tb testing.TB, k Kind, o own) *Server {
	tb.Helper()
	s := startForTest(tb, k, o)
	tb.Cleanup(func() {
		if err := s.Kill(); err != nil {
			tb.Error(err)
		}
	})
	return s
}

func mongoSetOfOne(name, role string) Kind {
	k := mongoDB()
	k.process = func(o own) (node, error) { return mongoProcess(o, "--replSet="+name, role) }
	return k
}

func mongoRouter() Kind {
	k := mongoDB()
	k.programs = condaProgram("mongos", k.Conda)
	k.ready = mongoAnswers
	k.process = func(o own) (node, error) {
		program, err := k.find("mongos")
		if err != nil {
			return nil, err
		}
		args := []string{
			program, "--bind_ip=127.0.0.1", "--port=" + strconv.Itoa(o.port), "--configdb=" + o.target, "--nounixsocket", "--quiet",
			"--setParameter=enableTestCommands=1", "--setParameter=diagnosticDataCollectionEnabled=false",
		}
		return &process{dir: o.dir, args: args, env: environment(o.dir), watch: o.watch, end: syscall.SIGTERM, grace: 30 * time.Second}, nil
	}
	return k
}

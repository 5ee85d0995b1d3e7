package testenv

import (
	"context"
	"net"
	"testing"
	"time"
)

// start starts a node for the test, whose folder and settings are its own.
type start func(tb testing.TB) *Server

func TestOwnPostgres(t *testing.T) {
	t.Parallel()
	livesOn(t, func(tb testing.TB) *Server { tb.Helper(); return StartPostgres(tb, "max_connections=20") })
}

func TestOwnMariaDB(t *testing.T) {
	t.Parallel()
	livesOn(t, func(tb testing.TB) *Server { tb.Helper(); return StartMariaDB(tb, "max-connections=20") })
}

func TestOwnRabbitMQ(t *testing.T) {
	t.Parallel()
	livesOn(t, func(tb testing.TB) *Server { tb.Helper(); return StartRabbitMQ(tb, "channel_max=10") })
}

func TestOwnRedis(t *testing.T) {
	t.Parallel()
	livesOn(t, func(tb testing.TB) *Server { tb.Helper(); return StartRedis(tb, "maxmemory=10mb") })
}

func TestOwnNATS(t *testing.T) {
	t.Parallel()
	livesOn(t, func(tb testing.TB) *Server { tb.Helper(); return StartNATS(tb, "max_connections: 20") })
}

func TestOwnMongoDB(t *testing.T) {
	t.Parallel()
	livesOn(t, func(tb testing.TB) *Server { tb.Helper(); return StartMongoDBWithAuth(tb, "--wiredTigerCacheSizeGB=1") })
}

func TestReplicaSetElectsAnotherPrimary(t *testing.T) {
	t.Parallel()
	Full(t)
	set := StartMongoDBReplicaSet(t)
	check(t, set.StepDown(t.Context()))
	killed, err := set.Primary(t.Context())
	check(t, err)
	check(t, killed.Kill())
	next, err := set.Primary(t.Context())
	check(t, err)
	if next == killed {
		t.Error("the killed member is still the primary")
	}
	check(t, killed.Start(t.Context()))
}

func TestOwnPgBouncer(t *testing.T) {
	t.Parallel()
	livesOn(t, func(tb testing.TB) *Server { tb.Helper(); return StartPgBouncer(tb, Postgres(tb), "pool_mode=session") })
}

func TestOwnPgpool(t *testing.T) {
	t.Parallel()
	livesOn(t, func(tb testing.TB) *Server {
		tb.Helper()
		return StartPgpool(tb, StartPostgres(tb).DSN, "num_init_children = 4")
	})
}

func livesOn(t *testing.T, start start) {
	t.Helper()
	Full(t)
	var s *Server
	t.Run("while its test runs", func(t *testing.T) {
		s = start(t)
		answers(t, s)

		check(t, s.Restart(t.Context()))
		answers(t, s)

		check(t, s.Kill())
		gone(t, s)
		check(t, s.Restart(t.Context()))
		answers(t, s)

		check(t, s.Stop())
		gone(t, s)
		check(t, s.Stop()) // again
		check(t, s.Start(t.Context()))
		answers(t, s)
	})
	if s != nil {
		gone(t, s)
	}
}

// answers probes several times: each is short, for a slow machine.
func answers(t *testing.T, s *Server) {
	t.Helper()
	ctx, cancel := context.WithTimeout(t.Context(), time.Minute)
	defer cancel()
	err := s.kind.Probe(ctx, s.DSN)
	for err != nil && ctx.Err() == nil {
		err = s.kind.Probe(ctx, s.DSN)
	}
	check(t, err)
}

func gone(t *testing.T, s *Server) {
	t.Helper()
	conn, err := net.Dial("tcp", s.Addr)
	if err == nil {
		_ = conn.Close()
		t.Fatalf("%s still listens on %s", s.kind.Name, s.Addr)
	}
}

func check(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

package compare

import (
	"bufio"
	"context"
	"encoding/binary"
	"encoding/json"
	"errors"
	"io"
	"net"
	"sync/atomic"
	"time"

	"github.com/ThreeDotsLabs/watermill/message"
	"github.com/jackc/pgx/v5"
	"github.com/riverqueue/river"

	"github.com/capbus/gocap/storage/postgres"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/memqueue"
)

// idle: what an instance sends to the database, and uses of the processor, while
// there is nothing to do. Raw waits for a notification.
func idle(options) []scenario {
	return []scenario{{stage: "idle", storage: "postgres", workers: 1, most: 1, variants: []variant{
		{"listen", 0, idleRun(idleListen)},
		{"gocap", 0, idleRun(idleOurs)},
		{"river", 0, idleRun(idleRiver(false))},
		{"watermill-sql", 0, idleRun(idleWatermill(false))},
		{"watermill-sql tuned", 0, idleRun(idleWatermill(true))},
	}}}
}

func idleRun(start func(ctx context.Context, s *site, dsn string) error) setup {
	return func(ctx context.Context, s *site) (func(context.Context) (measure, error), error) {
		dsn, err := s.postgres(ctx)
		if err != nil {
			return nil, err
		}
		dsn, seen, err := s.watched(dsn)
		if err != nil {
			return nil, err
		}
		if err := start(ctx, s, dsn); err != nil {
			return nil, err
		}
		settle, long := 12*time.Second, 30*time.Second
		if s.o.smoke {
			settle = 100 * time.Millisecond
			long = 300 * time.Millisecond
		}
		return func(ctx context.Context) (measure, error) {
			return s.idleCost(ctx, seen, settle, long)
		}, nil
	}
}

// idleCost waits for settle, and then measures statements, CPU time and the database's work for long.
// A session of PostgreSQL may report its work only after ten seconds, so settle should be longer.
func (s *site) idleCost(ctx context.Context, seen *atomic.Int64, settle, long time.Duration) (measure, error) {
	admin, err := pgx.Connect(ctx, s.o.postgres)
	if err != nil {
		return measure{}, err
	}
	defer admin.Close(ctx) //nolint:errcheck // nothing is left to be sent
	if err := rest(ctx, settle); err != nil {
		return measure{}, err
	}
	before, err := workOfDatabase(ctx, admin)
	if err != nil {
		return measure{}, err
	}
	n := seen.Load()
	cpu := processorTime()
	begun := time.Now()
	if err := rest(ctx, long); err != nil {
		return measure{}, err
	}
	took := time.Since(begun).Seconds()
	m := measure{statements: float64(seen.Load()-n) / took, busy: float64((processorTime() - cpu).Microseconds()) / 1000 / took}
	after, err := workOfDatabase(ctx, admin)
	m.figures = map[string]float64{
		"ms/s in the database": (after.milliseconds - before.milliseconds) / took,
		"buffers/s":            (after.buffers - before.buffers) / took,
	}
	return m, err
}

// databaseWork is how long all sessions have run statements, and how many buffers they have read.
type databaseWork struct{ milliseconds, buffers float64 }

func workOfDatabase(ctx context.Context, c *pgx.Conn) (w databaseWork, err error) {
	const totals = `SELECT active_time, (blks_hit + blks_read)::float8 FROM pg_stat_database WHERE datname = current_database()`
	err = c.QueryRow(ctx, totals).Scan(&w.milliseconds, &w.buffers)
	return w, err
}

func rest(ctx context.Context, d time.Duration) error {
	select {
	case <-time.After(d):
		return nil
	case <-ctx.Done():
		return ctx.Err()
	}
}

func idleListen(ctx context.Context, s *site, dsn string) error {
	c, err := pgx.Connect(ctx, dsn)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithCancel(context.WithoutCancel(ctx))
	done := make(chan struct{})
	s.later(func(ctx context.Context) error { cancel(); <-done; return c.Close(ctx) })
	_, err = c.Exec(ctx, "LISTEN compare")
	go func() {
		defer close(done)
		_, _ = c.WaitForNotification(ctx) //nolint:errcheck // it ends with its context
	}()
	return err
}

func idleOurs(ctx context.Context, s *site, dsn string) error {
	store, err := postgres.Open(dsn, postgres.Config{})
	if err != nil {
		return err
	}
	s.later(func(context.Context) error { return store.Close() })
	t := transport.Transport(memqueue.New(memqueue.Config{}))
	_, err = s.start(ctx, busOptions(store, t, subscribe.To(topic, func(context.Context, json.RawMessage) error { return nil })))
	return err
}

func idleRiver(tuned bool) func(context.Context, *site, string) error {
	return func(ctx context.Context, s *site, dsn string) error {
		r, err := s.river(ctx, dsn, tuned, func(context.Context, *river.Job[job]) error { return nil })
		if err != nil {
			return err
		}
		return r.start(ctx, s)
	}
}

func idleWatermill(tuned bool) func(context.Context, *site, string) error {
	return func(ctx context.Context, s *site, dsn string) error {
		run, err := s.forwarder(dsn, takesAll{}, tuned)
		if err != nil {
			return err
		}
		run(ctx)
		return nil
	}
}

type takesAll struct{}

func (takesAll) Publish(string, ...*message.Message) error { return nil }

func (takesAll) Close() error { return nil }

// watched is a way to the same database that counts the statements.
func (s *site) watched(dsn string) (string, *atomic.Int64, error) {
	seen := new(atomic.Int64)
	u, err := s.proxy(dsn, "5432", func(client, server net.Conn) { pass(client, server, seen) })
	if err != nil {
		return "", nil, err
	}
	q := u.Query()
	q.Set("sslmode", "disable")
	u.RawQuery = q.Encode()
	return u.String(), seen, nil
}

// pass copies both ways, and counts what runs a statement: Query and Execute.
func pass(client, server net.Conn, seen *atomic.Int64) {
	go func() { _, _ = io.Copy(client, server) }()
	requests := bufio.NewReader(io.TeeReader(client, server))
	head := make([]byte, 5)
	for first := true; ; first = false {
		kind := head[:1]
		if first {
			kind = nil // the first message has no kind
		}
		size := head[1:5]
		if err := read(requests, kind, size); err != nil {
			return
		}
		rest := make([]byte, int(binary.BigEndian.Uint32(size))-4)
		if err := read(requests, rest); err != nil {
			return
		}
		if !first && (head[0] == 'Q' || head[0] == 'E') {
			seen.Add(1)
		}
	}
}

func read(from io.Reader, parts ...[]byte) error {
	var errs []error
	for _, p := range parts {
		_, err := io.ReadFull(from, p)
		errs = append(errs, err)
	}
	return errors.Join(errs...)
}

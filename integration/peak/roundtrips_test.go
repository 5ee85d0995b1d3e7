package peak

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"net"
	"net/url"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	gormmysql "gorm.io/driver/mysql"
	gormpostgres "gorm.io/driver/postgres"
	"gorm.io/gorm"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/subscribe"
)

func countReceived(n *atomic.Int64) func(*cap.Options) {
	return func(o *cap.Options) {
		o.HandleTrace = &subscribe.Trace{Stored: func(_ context.Context, _ string, _, rows int) { n.Add(int64(rows)) }}
	}
}

// tripCounter is a proxy that finds the transaction with the fewest round trips among those that update effects.
// The others have had to prepare a statement, or to check the role.
type tripCounter struct {
	mu     sync.Mutex
	fewest int
}

func (c *tripCounter) listen(t *testing.T, target string) string {
	t.Helper()
	l, err := new(net.ListenConfig).Listen(t.Context(), "tcp", "127.0.0.1:0")
	harness.Must(t, err)
	var all sync.WaitGroup
	all.Go(func() {
		for client, err := l.Accept(); err == nil; client, err = l.Accept() {
			all.Go(func() { c.relay(client, target) })
		}
	})
	t.Cleanup(func() {
		harness.Must(t, l.Close())
		all.Wait()
	})
	return l.Addr().String()
}

func (c *tripCounter) relay(client net.Conn, target string) {
	defer client.Close()                   //nolint:errcheck // it only ends it
	server, err := net.Dial("tcp", target) //nolint:noctx // as the client
	if err != nil {
		return
	}
	var replies sync.WaitGroup
	defer replies.Wait()
	defer server.Close() //nolint:errcheck // as above
	replies.Go(func() { _, _ = io.Copy(client, server) })
	trips := 0
	inHandler := false
	setLevel := false // the previous request has set the level of the next transaction
	for buf := make([]byte, 64<<10); ; {
		n, err := client.Read(buf)
		if err != nil {
			return
		}
		trips++
		request := bytes.ToLower(buf[:n]) // it may have several statements
		starts := bytes.Contains(request, []byte("start transaction")) && !setLevel
		setLevel = bytes.Contains(request, []byte("\x03set transaction isolation"))
		if starts || setLevel || bytes.Contains(request, []byte("begin")) {
			trips = 1
			inHandler = false
		}
		switch {
		case bytes.Contains(request, []byte("marked update")):
			inHandler = true
		case inHandler && bytes.Contains(request, []byte("commit")):
			c.note(trips)
			inHandler = false
		}
		if _, err := server.Write(buf[:n]); err != nil {
			return
		}
	}
}

func (c *tripCounter) note(trips int) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.fewest == 0 || trips < c.fewest {
		c.fewest = trips
	}
}

// openCounted opens the kinds that begin with "own" as an application does, with the drivers' defaults.
func openCounted(t *testing.T, kind, dsn string) *gormstore.Store {
	t.Helper()
	var dialector gorm.Dialector
	switch kind {
	case "own postgres":
		dialector = gormpostgres.Open(dsn)
	case "own mariadb":
		dialector = gormmysql.Open(dsn)
	default:
		return harness.OpenStore(t, kind, dsn, conns)
	}
	db, err := gorm.Open(dialector)
	harness.Must(t, err)
	pool, err := db.DB()
	harness.Must(t, err)
	pool.SetMaxIdleConns(conns)
	store := gormstore.New(db, gormstore.Config{})
	t.Cleanup(func() { harness.Must(t, errors.Join(store.Close(), pool.Close())) })
	return store
}

// The handler makes an update and an insert, each in gorm's default transaction.
func TestRoundTripsOfAHandler(t *testing.T) {
	t.Parallel()
	for kind, want := range map[string]int{"postgres": 3, "mariadb": 5, "own postgres": 5, "own mariadb": 7} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			var counter tripCounter
			var dsn string
			if strings.HasSuffix(kind, "postgres") {
				u, err := url.Parse(harness.NewPostgres(t))
				harness.Must(t, err)
				u.Host = counter.listen(t, u.Host)
				dsn = u.String()
			} else {
				cfg := harness.NewMariaDB(t)
				cfg.Addr = counter.listen(t, cfg.Addr)
				dsn = cfg.FormatDSN()
			}
			s := newService(t, openCounted(t, kind, dsn))
			if kind == "own mariadb" && !harness.Mentions(harness.Strings(t, s.db, "SELECT VERSION()"), "MariaDB") {
				want++ // MySQL needs SET TRANSACTION
			}
			s.start(func(ctx context.Context, n int64) error {
				update := s.db.WithContext(ctx).Model(&effect{}).Where("n = ?", n-1).Update("tenant", fmt.Sprint("marked update", n))
				return errors.Join(update.Error, s.record(ctx, n))
			}, 1)
			s.publishMany(130)
			testwait.Eventually(t, "the handlers", func() bool { return s.handled.Load() == 130 })
			counter.mu.Lock()
			defer counter.mu.Unlock()
			if counter.fewest != want {
				t.Errorf("%d round trips, want %d", counter.fewest, want)
			}
		})
	}
}

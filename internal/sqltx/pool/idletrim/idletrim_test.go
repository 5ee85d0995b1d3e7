package idletrim_test

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/internal/sqltx/pool/idletrim"
)

type connector struct {
	driver.Connector

	opened, reuses atomic.Int64
	closing        time.Duration // how long it takes to close a connection
}

func (c *connector) Reuses() int64 { return c.reuses.Load() }

func (c *connector) Connect(context.Context) (driver.Conn, error) {
	c.opened.Add(1)
	return &conn{connector: c}, nil
}

type conn struct {
	driver.Conn

	connector *connector
}

func (c *conn) Close() error {
	time.Sleep(c.connector.closing)
	return nil
}

func (c *conn) ResetSession(context.Context) error {
	c.connector.reuses.Add(1)
	return nil
}

type pool struct {
	*sql.DB
	*connector

	t *testing.T
}

func open(t *testing.T) pool {
	t.Helper()
	c := new(connector)
	db := idletrim.Open(c, 5*time.Minute)
	db.SetMaxIdleConns(20)
	t.Cleanup(func() {
		if err := db.Close(); err != nil {
			t.Error(err)
		}
	})
	return pool{db, c, t}
}

// use keeps n connections at once.
func (p pool) use(n int, length time.Duration) {
	var users sync.WaitGroup
	for range n {
		users.Go(func() {
			conn, err := p.Conn(p.t.Context())
			if err == nil {
				time.Sleep(length)
				err = conn.Close()
			}
			if err != nil {
				p.t.Error(err)
			}
		})
	}
	users.Wait()
}

// serve runs statements one at a time, at a rate per second.
func (p pool) serve(rate, seconds int) {
	for range rate * seconds {
		p.use(1, 0)
		time.Sleep(time.Second / time.Duration(rate))
	}
}

func TestConnectionsOfABurstAreClosed(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		rate, conns int
		length      time.Duration
	}{
		"small":         {3, 4, time.Millisecond},
		"slow":          {3, 8, time.Minute},
		"under traffic": {50, 20, time.Millisecond},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				p := open(t)
				for range 2 {
					p.serve(c.rate, 30)
					p.use(c.conns, c.length)
					p.serve(c.rate, 12)
					if n := p.Stats().OpenConnections; n != 1 {
						t.Errorf("%d connections are open", n)
					}
				}
			})
		})
	}
}

func TestPoolCanBeClosedAsABurstEnds(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		p := open(t)
		p.closing = time.Minute // so the pool is still closing the connections of the first burst when the second ends
		p.use(8, time.Millisecond)
		p.serve(3, 15)
		p.use(8, time.Millisecond)
		if err := p.Close(); err != nil {
			t.Error(err)
		}
		time.Sleep(time.Hour)
		if n := p.Stats().OpenConnections; n != 0 {
			t.Errorf("%d connections are open", n)
		}
	})
}

func TestSteadyTrafficKeepsTheConnectionsThatItRarelyNeeds(t *testing.T) {
	t.Parallel()
	for rate, conns := range map[int]int{3: 2, 100: 6} {
		synctest.Test(t, func(t *testing.T) {
			p := open(t)
			for range 10 {
				p.serve(rate, 60)
				p.use(conns, time.Millisecond)
			}
			if n := p.opened.Load(); n != int64(conns) {
				t.Errorf("%d connections were opened for %d at once", n, conns)
			}
		})
	}
}

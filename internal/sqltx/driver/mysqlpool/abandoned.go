package mysqlpool

import (
	"context"
	"database/sql/driver"
	"errors"
	"fmt"
	"io"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/go-sql-driver/mysql"

	"github.com/capbus/gocap/internal/sqltx/database/sqlkind"
	"github.com/capbus/gocap/internal/util/backoff"
)

// When a context ends during a statement, the driver only closes its socket. A session that waits for a lock does
// not notice that, and stays while the pool opens another one. So the pool ends such sessions with KILL.

const (
	// killTimeout bounds connecting, verifying and killing for one session.
	killTimeout = 5 * time.Second
	// maxAbandoned bounds the sessions that wait for their KILL, as they do during an outage.
	maxAbandoned = 1000
	// maxStatementStart is how many bytes of a statement identify it in the process list.
	maxStatementStart = 64
	// A session that is idle although its client has left may not have read the statement yet.
	idleRereads, idleRereadInterval = 5, 20 * time.Millisecond
)

// The process list shows a user's own sessions without any privilege.
const (
	sessionColumns = "SELECT CAST(ID AS CHAR), CONCAT_WS(' ', @@hostname, @@port, @@server_id, USER, HOST), COALESCE(INFO, '')"
	sessionByID    = " FROM information_schema.PROCESSLIST WHERE ID = "
	onlyOne        = " LIMIT 1" // whatever sql_select_limit is
)

// session identifies a connection in the server. Behind a balancer or after a restart, the id alone may be another client's.
type session struct {
	id        uint64
	peers     string // the server, the user, and the client's address as the server sees it
	statement string // that it runs, or the start of that
}

// abandoned is a session whose client has left during a statement.
type abandoned struct {
	session

	mayCommit bool
}

// readSession returns the zero session if there is none with the id, which is an SQL expression.
func readSession(ctx context.Context, c driver.QueryerContext, id string) (s session, err error) {
	values, err := firstRow(ctx, c, sessionColumns+sessionByID+id+onlyOne)
	if err != nil || len(values) != 3 {
		return s, err
	}
	s.id, _ = strconv.ParseUint(values[0], 10, 64) // 0 if a proxy has answered something else
	s.peers = values[1]
	s.statement = values[2]
	return s, nil
}

// firstRow returns nil if there is no row.
func firstRow(ctx context.Context, c driver.QueryerContext, query string) (texts []string, err error) {
	rows, err := c.QueryContext(ctx, query, nil)
	if err != nil {
		return nil, err
	}
	values := make([]driver.Value, len(rows.Columns()))
	if err = rows.Next(values); errors.Is(err, io.EOF) {
		return nil, rows.Close()
	}
	for _, v := range values {
		texts = append(texts, fmt.Sprintf("%s", v))
	}
	return texts, errors.Join(err, rows.Close())
}

// identify leaves the session unknown if the server refuses to show it.
func (c *conn) identify(ctx context.Context) (err error) {
	c.session, err = readSession(ctx, c.driverConn, "CONNECTION_ID()")
	if _, refused := errors.AsType[*mysql.MySQLError](err); refused {
		return nil
	}
	return err
}

// noteAbandoned is called with the result of each statement.
func (c *conn) noteAbandoned(statement string, err error) {
	unanswered := errors.Is(err, context.Canceled) || errors.Is(err, context.DeadlineExceeded) || errors.Is(err, mysql.ErrInvalidConn)
	if !unanswered || c.session.id == 0 || c.driverConn.IsValid() { // a valid connection has not sent the statement
		return
	}
	// A migration that takes longer than its caller waits is left to finish. It would otherwise begin again at each start.
	if sqlkind.CreatesOrAlters(statement) {
		return
	}
	left := abandoned{session: c.session}
	left.statement, _, _ = strings.Cut(strings.TrimSpace(statement), "?") // the server shows the values
	left.statement = strings.TrimRight(left.statement[:min(len(left.statement), maxStatementStart)], "; \t\r\n")
	verb := strings.ToUpper(left.statement)
	left.mayCommit = strings.HasPrefix(verb, "COMMIT") || !c.inTx && !strings.HasPrefix(verb, "SELECT")
	c.session = session{}
	c.killer.add(left)
}

// killer ends abandoned sessions one after the other, on a connection outside the pool. Its goroutine runs
// only while there are some.
type killer struct {
	connector driver.Connector

	mu      sync.Mutex
	queue   []abandoned
	stop    context.CancelFunc // nil while no goroutine runs
	closed  bool
	running sync.WaitGroup
}

func (k *killer) add(s abandoned) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.closed || len(k.queue) >= maxAbandoned {
		return
	}
	k.queue = append(k.queue, s)
	if k.stop == nil {
		ctx, stop := context.WithCancel(context.Background()) //nolint:forbidigo // close ends it
		k.stop = stop
		k.running.Go(func() {
			defer stop()
			k.run(ctx)
		})
	}
}

func (k *killer) next() (s abandoned, ok bool) {
	k.mu.Lock()
	defer k.mu.Unlock()
	if k.closed || len(k.queue) == 0 {
		k.stop = nil
		return s, false
	}
	s = k.queue[0]
	k.queue = k.queue[1:]
	return s, true
}

// run ignores errors, because the server also ends such a session when its statement ends.
func (k *killer) run(ctx context.Context) {
	var c driverConn
	for s, ok := k.next(); ok; s, ok = k.next() {
		bounded, cancel := context.WithTimeout(ctx, killTimeout)
		if c == nil {
			opened, _ := k.connector.Connect(bounded)
			c, _ = opened.(driverConn)
		}
		if c != nil && kill(bounded, c, s) != nil {
			_ = c.Close()
			c = nil
		}
		cancel()
	}
	if c != nil {
		_ = c.Close()
	}
}

func kill(ctx context.Context, c driverConn, s abandoned) error {
	id := strconv.FormatUint(s.id, 10)
	found, err := readSession(ctx, c, id)
	for range idleRereads {
		idle := err == nil && found.peers == s.peers && found.statement == ""
		if !idle || !backoff.Sleep(ctx, idleRereadInterval) {
			break
		}
		found, err = readSession(ctx, c, id)
	}
	if err != nil || found.peers != s.peers || !strings.HasPrefix(found.statement, s.statement) {
		return err
	}
	if s.mayCommit {
		// KILL would end a wait for a semi-synchronous replica, and show a commit that a failover can undo.
		on, err := firstRow(ctx, c, "SHOW GLOBAL VARIABLES WHERE Variable_name IN ('rpl_semi_sync_master_enabled', 'rpl_semi_sync_source_enabled') AND Value = 'ON'")
		if err != nil || on != nil {
			return err
		}
	}
	_, err = c.ExecContext(ctx, "KILL "+id, nil)
	return err
}

// Close implements io.Closer, which database/sql calls when it closes the pool.
func (c connector) Close() error {
	k := c.killer
	k.mu.Lock()
	k.closed = true
	if k.stop != nil {
		k.stop()
	}
	k.mu.Unlock()
	k.running.Wait()
	return nil
}

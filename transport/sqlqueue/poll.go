package sqlqueue

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/ThreeDotsLabs/watermill"
	wmsql "github.com/ThreeDotsLabs/watermill-sql/v3/pkg/sql"
	"github.com/ThreeDotsLabs/watermill/message"

	"github.com/capbus/gocap/internal/message/wire"
	"github.com/capbus/gocap/transport"
)

const (
	// firstPause is the wait after a poll that found something; it doubles up to
	// Config.PollInterval.
	firstPause = 5 * time.Millisecond
	// maxTake bounds what one poll takes, in messages and in bytes.
	maxTake      = 500
	maxTakeBytes = 8 << 20
	// maxFailed bounds the polls in a row that fail without an end of the receiver.
	maxFailed = 3
	// gather is how long a poll waits for more free slots when there are few.
	gather = 2 * time.Millisecond
)

// poller is the SchemaAdapter, BackoffManager and logger of watermill-sql's Subscriber,
// and runs in its goroutine.
//
// The Subscriber keeps its transaction open until each message is acked. So the query
// claims the rows itself, they are acked to the Subscriber at once, and HandleError
// passes the batch on after the commit.
type poller struct {
	schema

	r    *receiver
	done <-chan struct{} // the receiver ends

	limit   int       // of the poll that is next, or under way
	from    int64     // it claims rows after this seq
	began   time.Time // when
	timer   *time.Timer
	turn    bool    // it has one
	taking  []int64 // seqs that the transaction of the poll has taken, if it knows them
	taken   []*delivery
	result  interface{ Err() error } // of the poll; nil until it has returned a row
	rows    int                      // read from the result
	bytes   int64                    // of their headers and bodies
	failure error                    // of the commit: the Subscriber only logs it
	txEnded func()                   // see dialect.beginTx; nil unless the poll has begun a transaction
	failed  int                      // polls in a row

	last     int64     // highest seq of the latest poll that found something
	full     time.Time // when the last poll from the start began
	nextFull time.Time // when the next one may
	pause    time.Duration
	again    time.Time // when what was given back with a wait is due
}

var (
	_ wmsql.SchemaAdapter     = (*poller)(nil)
	_ wmsql.BackoffManager    = (*poller)(nil)
	_ watermill.LoggerAdapter = (*poller)(nil)
)

// InsertQuery is for publishers.
func (*poller) InsertQuery(string, message.Messages) (wmsql.Query, error) { return wmsql.Query{}, nil }

// SelectQuery is the last statement of a poll.
func (l *poller) SelectQuery(string, string, wmsql.OffsetsAdapter) wmsql.Query {
	return l.r.dialect.query(l)
}

// beginner begins the transactions of polls.
type beginner struct {
	*sql.DB

	poller *poller
}

// BeginTx also does what comes before the last statement.
func (b beginner) BeginTx(ctx context.Context, opts *sql.TxOptions) (*sql.Tx, error) {
	tx, ended, err := b.poller.r.dialect.beginTx(ctx, opts)
	if err != nil {
		return nil, err
	}
	b.poller.txEnded = ended
	if err := b.poller.r.dialect.begin(ctx, tx, b.poller); err != nil {
		return nil, errors.Join(err, tx.Rollback())
	}
	return tx, nil
}

// UnmarshalMessage keeps a delivery. Without an Offset the Subscriber writes
// nothing more before it commits.
func (l *poller) UnmarshalMessage(row wmsql.Scanner) (wmsql.Row, error) {
	d := &delivery{inFlight: l.r.inFlight, msg: &transport.Message{}}
	var headers []byte
	if err := l.r.dialect.scan(row, d, &headers); err != nil {
		return wmsql.Row{}, err
	}
	l.result, _ = row.(interface{ Err() error })
	l.rows++
	l.bytes += int64(len(headers) + len(d.msg.Body))
	var err error
	if d.msg.Headers, err = wire.DecodeHeaders(headers); err != nil {
		d.msg.Headers = map[string]string{} // a foreign row; an error would block the group
	}
	if d.msg.Topic != "" {
		l.taken = append(l.taken, d)
	}
	return wmsql.Row{Msg: message.NewMessage(d.msg.ID, nil)}, nil
}

// begin prepares a poll of at most half the window, so that fetching and storing
// overlap. A poll that times out ends the receiver; waiting for a turn does not count.
func (l *poller) begin(freed int) {
	l.turn = l.r.takeTurn(l.done)
	now := time.Now()
	l.limit = min(freed, maxTake, (l.r.window+1)/2)
	l.from = l.last
	l.began = now
	// Resuming after the last seq avoids dead index entries, but misses late commits until
	// the next full poll. An ordered group therefore always polls from the start.
	if l.last == 0 || l.r.group.ordered || !now.Before(l.nextFull) && (l.pause > 0 || now.Sub(l.full) >= l.r.cfg.PollInterval) {
		l.from = 0
		l.full = now
	}
	if !l.again.IsZero() && !now.Before(l.again) {
		l.from = 0
		l.full = now
		l.again = time.Time{}
	}
	l.timer = time.AfterFunc(l.r.cfg.RequestTimeout, func() { l.r.lose(errNoAnswer) })
}

// end is called when a poll is over, and when none comes any more.
func (l *poller) end() {
	l.timer.Stop()
	if l.turn {
		l.r.endTurn()
	}
	l.turn = false
}

// truncated reports a result that ended early. The Subscriber does not check rows.Err
// and commits regardless. On PostgreSQL that commit fails. On MySQL it succeeds, with
// claims on messages that were never read, so the rows are counted too.
func (l *poller) truncated() error {
	if l.result != nil && l.result.Err() != nil {
		return fmt.Errorf("%w: %w", errTruncated, l.result.Err())
	}
	if l.rows < len(l.taking) {
		return fmt.Errorf("%w: got %d of %d rows", errTruncated, l.rows, len(l.taking))
	}
	return nil
}

// adaptPollBytes shrinks polls after a truncated result and lets them grow back slowly.
// Otherwise a statement timeout on a slow link would cut the same batch every time.
func (l *poller) adaptPollBytes(truncated bool) {
	switch limit := l.r.pollBytes.Load(); {
	case truncated:
		l.r.pollBytes.Store(min(limit, l.bytes)/2 + 1)
	case l.rows > 0:
		l.r.pollBytes.Store(min(limit+limit/8+16<<10, maxTakeBytes))
	}
}

// HandleError runs after each poll. It passes the batch on and blocks until the next
// poll is due. A failure before the commit is retried a few times. A truncated result or
// a failed commit ends the receiver, which releases all its claims.
func (l *poller) HandleError(_ watermill.LoggerAdapter, _ bool, err error) time.Duration {
	if l.txEnded != nil {
		l.txEnded()
		l.txEnded = nil
	}
	l.end()
	taken, fatal := l.taken, l.failure
	if err == nil {
		cut := l.truncated()
		l.adaptPollBytes(cut != nil)
		fatal = cmp.Or(cut, fatal)
	}
	l.taken = nil
	l.failure = nil
	l.result = nil
	l.rows = 0
	l.bytes = 0
	switch {
	case err == nil && fatal != nil:
		l.r.lose(unavailable(fatal))
	case err == nil:
		l.failed = 0
	default:
		// Retry from the start: a poll that skips the failing rows would reset the count.
		taken = nil
		l.last = 0
		l.failed++
		if l.failed > maxFailed || l.r.noTable(err) {
			l.r.lose(l.r.classify(l.r.failed(err))) // unless it ends, which is why
		}
	}
	select {
	case <-l.done:
		return time.Hour // the Subscriber ends
	default:
	}
	slices.SortFunc(taken, func(a, b *delivery) int { return cmp.Compare(a.seq, b.seq) })
	if n := len(taken); n > 0 {
		l.last = taken[n-1].seq
		l.r.pass(taken)
	}
	if l.from == 0 { // polls from the start take at most a tenth of the time
		l.nextFull = time.Now().Add(9 * time.Since(l.began))
	}
	l.wait(len(taken))
	return 0
}

// wait blocks until the window has free slots and a poll is due, or the receiver ends.
func (l *poller) wait(found int) {
	switch {
	case found == l.limit:
		l.pause = 0 // there may be more
	case found > 0 || l.pause == 0:
		l.pause = firstPause
	default:
		l.pause = min(2*l.pause, l.r.cfg.PollInterval)
	}
	if l.pause > 0 {
		l.sleep()
	}
	for {
		freed := l.r.inFlight.free(l.r.window)
		if freed > 0 && freed < l.r.window/4 {
			l.until(nil, gather)
			freed = l.r.inFlight.free(l.r.window)
		}
		if freed > 0 {
			l.begin(freed)
			return
		}
		select {
		case <-l.r.inFlight.freed:
		case <-l.done:
			return
		}
	}
}

// sleep waits for the pause, for a message sent here, or for one that is to come
// again.
func (l *poller) sleep() {
	pause := l.pause
	if at := l.r.nackedUntil(); !at.IsZero() {
		l.again = at
	}
	if !l.again.IsZero() {
		pause = min(pause, max(time.Until(l.again), 0))
	}
	if l.until(l.r.wake, pause) {
		l.pause = firstPause
	}
}

// until reports whether a token came within d.
func (l *poller) until(token <-chan struct{}, d time.Duration) bool {
	t := time.NewTimer(d)
	defer t.Stop()
	select {
	case <-token:
		return true
	case <-t.C:
	case <-l.done:
	}
	return false
}

// Error keeps what the Subscriber only logs: that the commit has failed.
func (l *poller) Error(_ string, err error, _ watermill.LogFields) {
	l.failure = cmp.Or(l.failure, err)
}

// Info, Debug and Trace log nothing; With returns the same.
func (*poller) Info(string, watermill.LogFields)  {}
func (*poller) Debug(string, watermill.LogFields) {}
func (*poller) Trace(string, watermill.LogFields) {}

func (l *poller) With(watermill.LogFields) watermill.LoggerAdapter { return l }

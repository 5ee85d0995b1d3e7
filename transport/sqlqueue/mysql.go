package sqlqueue

import (
	"context"
	"database/sql"
	"encoding/binary"
	"errors"
	"fmt"
	"strings"
	"sync/atomic"

	wmsql "github.com/ThreeDotsLabs/watermill-sql/v3/pkg/sql"

	"github.com/capbus/gocap/internal/sqltx/database/mysqlidle"
	"github.com/capbus/gocap/internal/sqltx/database/mysqltx"
	"github.com/capbus/gocap/transport"
)

// mysql is the dialect of MySQL and MariaDB. Writes use READ COMMITTED and primary keys,
// so no gap lock blocks a sender. Text is bound as bytes to avoid charset conversion.
type mysql struct {
	*core

	packet atomic.Int64 // max_allowed_packet, set by checkServer
}

// byPrimary keeps the optimizer from reading the table from its start, as it might
// by statistics of when there were few rows.
const byPrimary = " FORCE INDEX (PRIMARY)"

// strictInsert fails rather than truncate a value, whatever the session's sql_mode, in case the
// table was replaced since it was verified. MariaDB reads the first comment, MySQL the second.
const strictInsert = "/*M! SET STATEMENT sql_mode = 'STRICT_ALL_TABLES' FOR */ INSERT /*+ SET_VAR(sql_mode = 'STRICT_ALL_TABLES') */ INTO "

// maxBytes: a value may take twice its size in the text of a statement.
func (m *mysql) maxBytes() int { return int(min(maxBytes, m.packet.Load()/4)) }

func (*mysql) limitIdleTime() string { return "" }

func (m *mysql) beginTx(ctx context.Context, opts *sql.TxOptions) (tx *sql.Tx, ended func(), err error) {
	return mysqlidle.Begin(ctx, m.db, opts, m.cfg.RequestTimeout)
}

func (*mysql) bind(text string, args []any) (string, []any) {
	given := make([]any, len(args))
	for i, a := range args {
		if s, ok := a.(string); ok {
			a = []byte(s)
		}
		given[i] = a
	}
	return text, given
}

func (m *mysql) newGeneration(exec executing) error {
	return exec("UPDATE " + m.tables.state + " SET generation = " + mysqlRandom + " WHERE id = 1")
}

// addGroup makes the group, or adds to it. What does not fit is refused here: a
// server that is not strict cuts it.
func (m *mysql) addGroup(exec executing, version string, src transport.Source) error {
	if len(version) > 255 {
		return &serverError{"version has more than 255 bytes"}
	}
	ordered := 0
	if src.Ordered {
		ordered = 1
	}
	err := exec("INSERT INTO "+m.tables.groups+" (id, version, name, ordered) VALUES ("+mysqlNow+", ?, ?, ?)"+
		" ON DUPLICATE KEY UPDATE ordered = GREATEST(ordered, ?)",
		version, src.Group, ordered, ordered)
	for _, pattern := range src.Topics {
		if err == nil {
			err = exec("INSERT INTO "+m.tables.bindings+" (group_id, pattern) SELECT id, ? FROM "+m.tables.groups+
				" WHERE version = ? AND name = ? ON DUPLICATE KEY UPDATE pattern = pattern", pattern, version, src.Group)
		}
	}
	return err
}

// insert is a transaction: the generation is read, messages are written, and then
// deliveries, with the numbers that the messages have got. A transaction that the
// server took back has stored nothing.
func (m *mysql) insert(ctx context.Context, in *insertion) (bool, error) {
	var rows []inserted
	in.write = func(all []inserted) wmsql.Query {
		rows = all
		return m.insertQuery(all)
	}
	done := false
	err := repeat(func() error {
		return m.inTx(ctx, func(ctx context.Context, tx *sql.Tx) error {
			var now, step int64
			err := tx.QueryRowContext(ctx, "SELECT generation, @@auto_increment_increment FROM "+m.tables.state+" WHERE id = 1").Scan(&now, &step)
			if errors.Is(err, sql.ErrNoRows) {
				return errStateRow
			}
			if err != nil || now != in.generation {
				return err
			}
			var first int64
			err = publish(in, executor{m.db, func(query string, args []any) (sql.Result, error) {
				res, err := m.execInsert(ctx, tx, rows, query, args)
				if err == nil {
					first, err = res.LastInsertId()
				}
				return res, err
			}})
			if err != nil {
				return err
			}
			if _, err = tx.ExecContext(ctx, m.deliveriesQuery(rows, first, step)); err != nil {
				return err
			}
			done = true
			return nil
		})
	}, m.rolledBack)
	return done && err == nil, err
}

// execInsert keeps the statement within max_allowed_packet. A large one is prepared,
// because a driver that interpolates parameters can double their size by escaping.
func (m *mysql) execInsert(ctx context.Context, tx *sql.Tx, rows []inserted, query string, args []any) (sql.Result, error) {
	packet, total := m.packet.Load(), int64(len(query))
	for _, r := range rows {
		n := int64(len(r.topic) + len(r.id) + len(r.headers) + len(r.body) + 8*len(r.groups))
		if n > packet-4096 {
			return nil, &sizeError{fmt.Sprintf("message has %d bytes; the server's max_allowed_packet is %d", n, packet)}
		}
		total += n
	}
	if total < packet/3 {
		return tx.ExecContext(ctx, query, args...)
	}
	stmt, err := tx.PrepareContext(ctx, query)
	if err != nil {
		return nil, err
	}
	defer stmt.Close() //nolint:errcheck // the end of the transaction closes it too
	return stmt.ExecContext(ctx, args...)
}

// insertQuery: the rows of one INSERT of VALUES have numbers that follow each other
// (https://dev.mysql.com/doc/refman/8.0/en/innodb-auto-increment-handling.html,
// "simple inserts"), auto_increment_increment apart.
func (m *mysql) insertQuery(rows []inserted) wmsql.Query {
	var b strings.Builder
	b.WriteString(strictInsert + m.tables.messages + " (added_at, topic, message_id, headers, `body`, `groups`) VALUES ")
	args := make([]any, 0, 5*len(rows))
	for i, r := range rows {
		if i > 0 {
			b.WriteByte(',')
		}
		b.WriteString("(" + mysqlNow + ",?,?,?,?,?)")
		args = append(args, []byte(r.topic), []byte(r.id), r.headers, r.body, packGroups(r.groups))
	}
	return wmsql.Query{Query: b.String(), Args: m.cfg.Driver.Args(args)}
}

func (m *mysql) deliveriesQuery(rows []inserted, first, step int64) string {
	var b strings.Builder
	b.WriteString("INSERT INTO " + m.tables.deliveries + " (group_id, seq, size, receiver, due_at) VALUES ")
	sep := ""
	for i, r := range rows {
		for _, g := range r.groups {
			fmt.Fprintf(&b, "%s(%d,%d,%d,0,0)", sep, g, first+int64(i)*step, len(r.headers)+len(r.body))
			sep = ","
		}
	}
	return b.String()
}

func packGroups(groups []int64) []byte {
	b := make([]byte, 0, 8*len(groups))
	for _, g := range groups {
		b = binary.BigEndian.AppendUint64(b, uint64(g)) //nolint:gosec // and back
	}
	return b
}

func unpackGroups(b []byte) []int64 {
	groups := make([]int64, 0, len(b)/8)
	for ; len(b) >= 8; b = b[8:] {
		groups = append(groups, int64(binary.BigEndian.Uint64(b))) //nolint:gosec // as it was
	}
	return groups
}

// enter also deletes rows that expired a while ago: no receiver owns them any more.
func (m *mysql) enter(ctx context.Context, group int64) ([]int64, error) {
	old, err := m.column(ctx, "SELECT id FROM "+m.tables.receivers+" WHERE lives_until < "+mysqlNow+" - 3600000000 LIMIT 1000")
	if err != nil {
		return nil, err
	}
	var ids []int64
	err = m.again(func() error {
		ids = nil
		return m.inTx(ctx, func(ctx context.Context, tx *sql.Tx) error {
			if len(old) > 0 {
				if _, err := mysqltx.Exec(ctx, tx, "DELETE FROM "+m.tables.receivers+" WHERE id IN ("+list(old)+")"); err != nil {
					return err
				}
			}
			res, err := tx.ExecContext(ctx, "INSERT INTO "+m.tables.receivers+" (group_id, lives_until) SELECT id, "+mysqlNow+" + ? FROM "+
				m.tables.groups+" WHERE id = ?", m.cfg.Lease.Microseconds(), group)
			if err != nil {
				return err
			}
			if n, err := res.RowsAffected(); n != 1 {
				return err
			}
			id, err := res.LastInsertId()
			ids = []int64{id}
			return err
		})
	})
	return ids, err
}

// renew counts on a moment that changes with each renewal.
func (m *mysql) renew(ctx context.Context, r *receiver) (int64, error) {
	var n int64
	err := m.inTx(ctx, func(ctx context.Context, tx *sql.Tx) error {
		res, err := mysqltx.Exec(ctx, tx, "UPDATE "+m.tables.receivers+" SET lives_until = "+mysqlNow+" + ? WHERE id = ? AND group_id = ? AND lives_until > "+mysqlNow,
			m.cfg.Lease.Microseconds(), r.id, r.group.id)
		if err == nil {
			n, err = res.RowsAffected()
		}
		return err
	})
	return n, err
}

func (*mysql) isMissingTable(code string) bool { return code == "1146" }

// isPermanent: access denied, no such database, no right, a column that is missing, a
// setting in the DSN that the server does not have, or not with this value.
func (*mysql) isPermanent(code string) bool {
	switch code {
	case "1044", "1045", "1049", "1054", "1064", "1142", "1143", "1193", "1227", "1231", "1698", "3118", "4151":
		return true
	}
	return false
}

// isRolledBack: a deadlock, a lock that was waited for too long, a row that has
// changed since it was read.
func (*mysql) isRolledBack(code string) bool {
	switch code {
	case "1020", "1205", "1213":
		return true
	}
	return false
}

package sqlqueue

import (
	"context"
	"database/sql"
	"database/sql/driver"
	"encoding/hex"
	"errors"
	"fmt"
	"hash/fnv"
	"slices"
	"strconv"
	"strings"

	"github.com/capbus/gocap/internal/sqltx/database/distsql"
	"github.com/capbus/gocap/internal/sqltx/database/durable"
)

const (
	// mysqlNow is in µs. It is the statement's, and no setting of the session but
	// "timestamp" shifts it.
	mysqlNow = "TIMESTAMPDIFF(MICROSECOND,'1970-01-01',UTC_TIMESTAMP(6))"
	// mysqlRandom is as postgresRandom.
	mysqlRandom = "FLOOR(RAND() * 9e15)"
	// leastPacket is the least max_allowed_packet.
	leastPacket = 1 << 20
)

// mysqlSetup makes the tables; the last statement says that all are there, because
// the server commits after each. Names are compared as bytes. Nothing is NULL, so
// that a row keeps its length when a receiver takes it.
func (t tables) mysqlSetup() []string {
	const end = ") ENGINE=InnoDB ROW_FORMAT=DYNAMIC"
	return []string{
		"CREATE TABLE IF NOT EXISTS " + t.messages + " (seq BIGINT NOT NULL AUTO_INCREMENT PRIMARY KEY, added_at BIGINT NOT NULL," +
			" topic VARBINARY(1000) NOT NULL, message_id MEDIUMBLOB, headers LONGBLOB, `body` LONGBLOB, `groups` BLOB NOT NULL" + end,
		"CREATE TABLE IF NOT EXISTS " + t.groups + " (id BIGINT NOT NULL AUTO_INCREMENT PRIMARY KEY, version VARBINARY(255) NOT NULL," +
			" name VARBINARY(2000) NOT NULL, ordered TINYINT NOT NULL, UNIQUE KEY (version, name)" + end,
		"CREATE TABLE IF NOT EXISTS " + t.bindings + " (group_id BIGINT NOT NULL, pattern VARBINARY(1000) NOT NULL," +
			" PRIMARY KEY (group_id, pattern), FOREIGN KEY (group_id) REFERENCES " + t.groups + " (id) ON DELETE CASCADE" + end,
		"CREATE TABLE IF NOT EXISTS " + t.receivers + " (id BIGINT NOT NULL AUTO_INCREMENT PRIMARY KEY, group_id BIGINT NOT NULL," +
			" lives_until BIGINT NOT NULL, KEY (group_id), FOREIGN KEY (group_id) REFERENCES " + t.groups + " (id) ON DELETE CASCADE" + end,
		"CREATE TABLE IF NOT EXISTS " + t.deliveries + " (group_id BIGINT NOT NULL, seq BIGINT NOT NULL, size INT NOT NULL," +
			" receiver BIGINT NOT NULL, due_at BIGINT NOT NULL, PRIMARY KEY (group_id, seq)" + end,
		"CREATE TABLE IF NOT EXISTS " + t.state + " (id TINYINT NOT NULL PRIMARY KEY, generation BIGINT NOT NULL" + end,
		t.mysqlStateRow(),
	}
}

func (t tables) mysqlStateRow() string {
	return "INSERT INTO " + t.state + " (id, generation) VALUES (1, " + mysqlRandom + ") ON DUPLICATE KEY UPDATE id = id"
}

func (*mysql) schemaQuery() (string, []any) { return "SELECT DATABASE() LIMIT 1", nil }

func (*mysql) required() catalog {
	const engine = "a transactional engine"
	return catalog{
		"messages": {
			"column seq bigint", "column added_at bigint", "column topic varbinary(1000)", "column message_id mediumblob",
			"column headers longblob", "column body longblob", "column groups blob", "auto_increment for seq", "primary key (seq)", engine,
		},
		"groups": {
			"column id bigint", "column version varbinary(255)", "column name varbinary(2000)", "column ordered tinyint",
			"primary key (id)", "unique key (version,name)", engine,
		},
		"bindings": {"column group_id bigint", "column pattern varbinary(1000)", "primary key (group_id,pattern)", engine},
		"receivers": {
			"column id bigint", "column group_id bigint", "column lives_until bigint", "auto_increment for id", "primary key (id)", engine,
		},
		"deliveries": {
			"column group_id bigint", "column seq bigint", "column size int", "column receiver bigint", "column due_at bigint",
			"primary key (group_id,seq)", engine,
		},
		"state": {"column id tinyint", "column generation bigint", "primary key (id)", engine},
	}
}

// catalogQuery asks for each table by equality, which follows the server's rules for the
// case of table names and opens no other table. In Oracle mode, MariaDB creates a
// LONGBLOB for a BLOB.
func (m *mysql) catalogQuery(names []string) (string, []any) {
	var parts []string
	var args []any
	for _, name := range names {
		for _, part := range []string{
			"CONCAT('column ', column_name, ' ', CASE WHEN data_type = 'varbinary' THEN column_type" +
				" WHEN column_name = 'groups' AND data_type = 'longblob' THEN 'blob' ELSE data_type END){from}columns{where}",
			"CONCAT(IF(extra LIKE '%auto_increment%', 'auto_increment for ', '" + mandatory + "column '), column_name){from}columns{where}" +
				" AND is_nullable = 'NO' AND column_default IS NULL AND extra NOT LIKE '%GENERATED%'",
			"CONCAT(IF(index_name = 'PRIMARY', 'primary', 'unique'), ' key (', GROUP_CONCAT(IF(sub_part IS NULL, column_name, 'a prefix') ORDER BY seq_in_index), ')')" +
				"{from}statistics{where} AND non_unique = 0 AND column_name IS NOT NULL GROUP BY index_name",
			"'a transactional engine'{from}tables{where} AND engine IN (SELECT engine FROM information_schema.engines WHERE transactions = 'YES')",
		} {
			parts = append(parts, "SELECT ?, CAST("+part)
			args = append(args, name, sql.NullString{String: m.tables.schema, Valid: m.tables.schema != ""}, name)
		}
	}
	fill := strings.NewReplacer("{from}", " AS BINARY) FROM information_schema.",
		"{where}", " WHERE table_schema = COALESCE(?, DATABASE()) AND table_name = ?")
	return fill.Replace(strings.Join(parts, " UNION ALL ")) + noLimit, args
}

// canCreate accepts a setup that was interrupted or is in progress: the state table is
// created last. The catalog is not read atomically, so a table of a concurrent setup may
// show only some of its properties; a foreign table is recognized by its columns.
func (m *mysql) canCreate(found catalog) bool {
	for table, required := range m.required() {
		hasColumns := slices.ContainsFunc(found[table], func(p string) bool { return strings.HasPrefix(p, "column ") })
		if hasColumns && (table == "state" || len(differences(found[table], required)) > 0) {
			return false
		}
	}
	return true
}

// migrate has nothing to do: the tables have not changed since the first release.
func (*mysql) migrate(context.Context, catalog) {}

func (m *mysql) restoreState(ctx context.Context) error {
	_, err := m.exec(ctx, m.tables.mysqlStateRow())
	if err == nil {
		_, err = m.exec(ctx, "DELETE FROM "+m.tables.state+" WHERE id <> 1"+noLimit)
	}
	return err
}

// create uses one connection, because the lock belongs to the session.
func (m *mysql) create(ctx context.Context) error {
	conn, err := m.db.Conn(ctx)
	if err != nil {
		return err
	}
	defer conn.Close() //nolint:errcheck // it goes back into the pool
	lock, got := m.lockName(), sql.NullInt64{}
	wait := int(m.cfg.RequestTimeout.Seconds()) + 1 // ctx ends before
	if err := conn.QueryRowContext(ctx, "SELECT GET_LOCK("+lock+", "+strconv.Itoa(wait)+")").Scan(&got); err != nil {
		return err
	}
	if got.Int64 != 1 {
		return errors.New("timed out waiting for another instance to create the tables")
	}
	for _, q := range m.tables.mysqlSetup() {
		if _, err = conn.ExecContext(ctx, q); err != nil {
			break
		}
	}
	_, unlock := conn.ExecContext(ctx, "DO RELEASE_LOCK("+lock+")")
	if unlock != nil {
		_ = conn.Raw(func(any) error { return driver.ErrBadConn }) // closing the session releases the lock
	}
	return errors.Join(err, unlock)
}

// lockName is the server's own kind of lock, which knows no databases. A name has 64
// characters at most. MySQL 9.7 has no MD5.
func (m *mysql) lockName() string {
	h := fnv.New64a()
	_, _ = h.Write([]byte(m.tables.prefix))
	where := "DATABASE()"
	if m.tables.schema != "" {
		where = "X'" + hex.EncodeToString([]byte(m.tables.schema)) + "'"
	}
	return "CONCAT('gocap.', '" + strconv.FormatUint(h.Sum64(), 16) + "', '.', LEFT(SHA2(COALESCE(" + where + ", ''), 256), 32))"
}

// checkServer also reads max_allowed_packet.
func (m *mysql) checkServer(ctx context.Context) error {
	rows, err := m.db.QueryContext(ctx, "SHOW VARIABLES WHERE Variable_name IN ('version', 'in_transaction', 'max_allowed_packet',"+
		" 'autocommit', 'binlog_format', 'tx_isolation', 'transaction_isolation', "+durable.InnoDBVariables+")")
	if err != nil {
		return err
	}
	defer rows.Close()
	is := map[string]string{}
	for rows.Next() {
		var name, value string
		if err := rows.Scan(&name, &value); err != nil {
			return err
		}
		is[strings.ToLower(name)] = strings.ToUpper(value)
	}
	if err := rows.Err(); err != nil {
		return err
	}
	packet, _ := strconv.Atoi(is["max_allowed_packet"])
	if err := checkVariables(is, packet); err != nil {
		return &serverError{err.Error()}
	}
	if err := durable.CheckInnoDB(is); err != nil && !m.cfg.AllowLoss {
		return &serverError{err.Error()}
	}
	m.packet.Store(int64(packet))
	return nil
}

func checkVariables(is map[string]string, packet int) error {
	major, minor := 0, 0
	_, _ = fmt.Sscanf(is["version"], "%d.%d", &major, &minor) // zeros if there are none
	_, isMariaDB := is["in_transaction"]
	on := func(name string) bool { return is[name] == "ON" || is[name] == "1" }
	switch {
	case distsql.IsVitess(is["version"]):
		return distsql.ErrVitess
	case isMariaDB && (major < 10 || major == 10 && minor < 6):
		return fmt.Errorf("the server is MariaDB %s; 10.6 or later is needed", is["version"])
	case !isMariaDB && major < 8:
		return fmt.Errorf("the server is MySQL %s; 8.0 or later is needed", is["version"])
	case packet < leastPacket:
		return fmt.Errorf("max_allowed_packet is %d; set it to at least %d, better to 64 MiB", packet, leastPacket)
	case !on("autocommit"):
		return errors.New("autocommit is off, so that every statement would leave a transaction open; take autocommit=0 out of the DSN")
	case is["tx_isolation"] == "READ-UNCOMMITTED" || is["transaction_isolation"] == "READ-UNCOMMITTED":
		return errors.New("the isolation is READ UNCOMMITTED; take it out of the DSN, or the server's configuration")
	case on("log_bin") && is["binlog_format"] == "STATEMENT":
		return errors.New("binlog_format is STATEMENT, which does not support READ COMMITTED; set it to ROW or MIXED")
	}
	return nil
}

package incident

import (
	"cmp"
	"context"
	"database/sql"
	"errors"
	"fmt"
	"strings"
	"time"

	"gorm.io/gorm"
	"gorm.io/gorm/logger"

	"github.com/capbus/gocap/bench/internal/cli"
	"github.com/capbus/gocap/storage/gormstore"
	"github.com/capbus/gocap/storage/mysql"
	"github.com/capbus/gocap/storage/postgres"
)

const prefix = "bench_incident_"

// tables are those of one database, which SQL fills with rows numbered i.
type tables struct {
	*gormstore.Store
	dialect

	last int // the highest i so far
}

// dialect has the SQL that differs between the databases. The first three fields are formats.
type dialect struct {
	numbers, bytes, unixTime string
	id, sizeColumn, size     string
	settle                   []string // after a large insert
	drop                     string
}

func open(ctx context.Context, database string) (t *tables, err error) {
	t = &tables{}
	quiet := &gorm.Config{Logger: logger.Discard}
	const both = prefix + "published, " + prefix + "received"
	switch database {
	case "postgres":
		t.dialect = dialect{
			numbers: "generate_series(%d, %d) AS i", bytes: "convert_to(%s, 'UTF8')", unixTime: "to_timestamp(%s)",
			id: "lpad(to_hex(i), 32, '0')::uuid", settle: []string{"VACUUM ANALYZE " + both, "CHECKPOINT"},
		}
		cfg := postgres.Config{GORM: quiet}
		cfg.TablePrefix = prefix
		t.Store, err = postgres.Open(cli.Postgres(), cfg)
	case "mariadb":
		t.dialect = dialect{
			numbers: "(SELECT seq AS i FROM seq_%d_to_%d) AS numbers", bytes: "%s", unixTime: "(%s) * 1000000",
			id: "unhex(lpad(hex(i), 32, '0'))", sizeColumn: ", size", size: ", 400", settle: []string{"ANALYZE TABLE " + both}, drop: "DROP DATABASE bench_incident",
		}
		cfg := mysql.Config{GORM: quiet}
		cfg.TablePrefix = prefix
		t.Store, err = createMariaDB(ctx, cfg)
	default:
		err = errors.New("unknown database; use postgres or mariadb")
	}
	return t, err
}

func createMariaDB(ctx context.Context, cfg mysql.Config) (*gormstore.Store, error) {
	admin, err := sql.Open("mysql", cli.MySQL())
	if err != nil {
		return nil, err
	}
	_, err = admin.ExecContext(ctx, "CREATE DATABASE IF NOT EXISTS bench_incident")
	if err := errors.Join(err, admin.Close()); err != nil {
		return nil, err
	}
	server, _, _ := strings.Cut(cli.MySQL(), ")/")
	return mysql.Open(server+")/bench_incident", cfg)
}

func (t *tables) remove(ctx context.Context) error {
	ctx = context.WithoutCancel(ctx)
	if t.drop != "" {
		return errors.Join(t.exec(ctx, t.drop), t.Close())
	}
	return errors.Join(t.MigrateDown(ctx, 0), t.Close())
}

func (t *tables) exec(ctx context.Context, statements ...string) error {
	for _, s := range statements {
		if err := t.DB().WithContext(ctx).Exec(s).Error; err != nil {
			return err
		}
	}
	return nil
}

// rows describes an insert of messages with bodies of 256 bytes.
type rows struct {
	count             int
	subscriber        string        // empty for the outbox
	over              time.Duration // they were added evenly in this time before now
	waiting           bool
	failed, errorText string // a condition and an expression, in terms of i; by default, none has failed
}

func (t *tables) insert(ctx context.Context, r rows) error {
	first := t.last + 1
	t.last += r.count
	added := fmt.Sprintf(t.unixTime, fmt.Sprintf("%d - (%d - i) * %f", time.Now().Unix(), t.last, r.over.Seconds()/float64(r.count)))
	// These are the values of status, last_error, due_at and expires_at.
	state := fmt.Sprintf("CASE WHEN %[1]s THEN 3 ELSE 2 END, CASE WHEN %[1]s THEN %s ELSE '' END, NULL, %s",
		cmp.Or(r.failed, "false"), cmp.Or(r.errorText, "''"), fmt.Sprintf(t.unixTime, fmt.Sprint(time.Now().Add(24*time.Hour).Unix())))
	if r.waiting {
		state = "0, '', " + added + ", NULL"
	}
	table := "published"
	columns := "id, version, name, added_at, updated_at, status, last_error, due_at, expires_at, headers, body" + t.sizeColumn
	values := strings.Join([]string{
		t.id, "'v1'", "'order.placed'", added, added, state,
		fmt.Sprintf(t.bytes, `concat('{"cap-key":"customer-', i, '","cap-msg-name":"order.placed","cap-msg-type":"Order","cap-senttime":"2026-03-04T10:20:30.123456Z"}')`),
		fmt.Sprintf(t.bytes, `concat(rpad(concat('"parcel', i, ' '), 255, 'x'), '"')`),
	}, ", ") + t.size
	if r.subscriber != "" {
		table = "received"
		columns += ", group_name, subscriber, message_id"
		values += ", 'shop', '" + r.subscriber + "', " + fmt.Sprintf(t.bytes, "lpad(concat(i), 36, '0')")
	}
	return t.exec(ctx, fmt.Sprintf("INSERT INTO %s (%s) SELECT %s FROM %s", prefix+table, columns, values, fmt.Sprintf(t.numbers, first, t.last)))
}

// fill inserts rows, and lets the database finish its work on them.
func (t *tables) fill(ctx context.Context, all ...rows) error {
	for _, r := range all {
		if err := t.insert(ctx, r); err != nil {
			return err
		}
	}
	return t.exec(ctx, t.settle...)
}

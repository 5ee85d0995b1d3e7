package pages

import (
	"context"
	"fmt"
	"time"

	"github.com/capbus/gocap/storage/gormstore"
)

// day describes the rows of a service: so many in each table, over the 24 hours before end.
type day struct {
	prefix string // of the tables
	rows   int
	end    time.Time
	// With chained, the inbox holds the messages of the service before this one, and each has
	// caused the one at the same place in the outbox.
	service int
	chained bool
}

// rowID returns the id of a service's ith published message.
func rowID(service, i int) string { return fmt.Sprintf("%08x-0000-0000-0000-%012x", service, i) }

// insertDay spreads rows with 256-byte bodies over 24 hours and 20 topics. One in 250 has
// failed, every second is a reply, and the last 20,000 are unfinished. Its arguments are
// the table, its own columns and their values, the number of rows, the status and
// due time of unfinished rows, the end of the day, the row's and the message's id, and more headers.
const insertDay = `INSERT INTO %[1]s (id, added_at, updated_at, due_at, expires_at, status, version, name, last_error, headers, body %[2]s)
SELECT row_id, added, added, CASE WHEN open THEN %[6]s END, CASE WHEN NOT open THEN added + interval '30 days' END,
  CASE WHEN open THEN %[5]d WHEN failed THEN 3 ELSE 2 END, 'v1', 'order.step' || i %% 20,
  CASE WHEN failed THEN 'charge order ' || i || ': the gateway replied with status ' || 500 + i %% 3 ELSE '' END,
  convert_to('{' || %[10]s || '"cap-corr-id":"' || left(id::text, 24) || lpad(to_hex(i - i %% 2), 12, '0') || '","cap-corr-seq":"0","cap-msg-id":"' || id ||
    '","cap-msg-name":"order.step","cap-msg-type":"Order","cap-senttime":"2026-03-04T10:20:30.123456Z"}', 'UTF8'),
  convert_to(rpad('{"order":' || i || ',"note":"', 254, 'x') || '"}', 'UTF8') %[3]s
FROM (SELECT i, %[8]s AS row_id, %[9]s AS id, to_timestamp(%[7]d) - interval '1 day' * (1 - i::float / %[4]d) AS added,
  i > %[4]d - 20000 AS open, i %% 250 = 0 AS failed FROM generate_series(1, %[4]d) AS i) AS r`

// idSQL is rowID in SQL.
func idSQL(service int) string {
	return fmt.Sprintf("('%s' || lpad(to_hex(i), 12, '0'))::uuid", rowID(service, 0)[:24])
}

// cause returns the SQL of the headers that name the cause of a service's messages.
func (d day) cause(service int) string {
	if !d.chained || service < 1 {
		return "''"
	}
	return `'"cap-cause-group":"group' || i % 5 || '","cap-cause-id":"' || ` + idSQL(service-1) + ` || '",'`
}

// fill inserts rows into each table, unless an earlier run has kept them.
func fill(ctx context.Context, store *gormstore.Store, d day) error {
	if err := store.Migrate(ctx); err != nil {
		return err
	}
	db, outbox, inbox := store.DB().WithContext(ctx), d.prefix+"published", d.prefix+"received"
	var kept int
	if err := db.Raw(`SELECT coalesce(max(seq), 0) FROM ` + inbox).Scan(&kept).Error; err != nil || kept > 0 {
		fmt.Println("rows per table, kept from an earlier run:", kept)
		return err
	}
	fmt.Println("rows per table:", d.rows)
	const outside = 0xffff // a publisher that is not among the services
	sender, inboxRows := d.service, d.service
	if d.chained {
		sender, inboxRows = (d.service-1)&outside, outside+1+d.service
	}
	for _, statement := range []string{
		fmt.Sprintf(insertDay, outbox, "", "", d.rows, 1, "now() + interval '30 days'", d.end.Unix(), idSQL(d.service), idSQL(d.service), d.cause(d.service)),
		fmt.Sprintf(insertDay, inbox, ", group_name, subscriber, message_id", ", 'group' || i % 5, 'handler', convert_to(id::text, 'UTF8')",
			d.rows, 0, "added", d.end.Unix(), idSQL(inboxRows), idSQL(sender), d.cause(d.service-1)),
		`VACUUM ANALYZE ` + outbox + `, ` + inbox,
		`CHECKPOINT`, // otherwise the first pages compete with the writes of the fill
	} {
		if err := db.Exec(statement).Error; err != nil {
			return err
		}
	}
	return nil
}

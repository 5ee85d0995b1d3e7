package pages

import (
	"context"
	"fmt"

	"github.com/capbus/gocap/storage/gormstore"
)

// insertDay spreads rows with 256-byte bodies over 24 hours and 20 topics. One in 250 has
// failed, every second is a reply, and the last 20,000 are unfinished. Its arguments are
// the table, its own columns and their values, the number of rows, and the status and
// due time of unfinished rows.
const insertDay = `INSERT INTO bench_pages_%[1]s (id, added_at, updated_at, due_at, expires_at, status, version, name, last_error, headers, body %[2]s)
SELECT id, added, added, CASE WHEN open THEN %[6]s END, CASE WHEN NOT open THEN added + interval '30 days' END,
  CASE WHEN open THEN %[5]d WHEN failed THEN 3 ELSE 2 END, 'v1', 'order.step' || i %% 20,
  CASE WHEN failed THEN 'charge order ' || i || ': the gateway replied with status ' || 500 + i %% 3 ELSE '' END,
  convert_to('{"cap-corr-id":"' || lpad(to_hex(i - i %% 2), 32, '0')::uuid || '","cap-corr-seq":"0","cap-msg-id":"' || id ||
    '","cap-msg-name":"order.step","cap-msg-type":"Order","cap-senttime":"2026-03-04T10:20:30.123456Z"}', 'UTF8'),
  convert_to(repeat('x', 256), 'UTF8') %[3]s
FROM (SELECT i, lpad(to_hex(i), 32, '0')::uuid AS id, now() - interval '1 day' * (1 - i::float / %[4]d) AS added,
  i > %[4]d - 20000 AS open, i %% 250 = 0 AS failed FROM generate_series(1, %[4]d) AS i) AS r`

// fill inserts rows into each table, unless an earlier run has kept them.
func fill(ctx context.Context, store *gormstore.Store, rows int) error {
	if err := store.Migrate(ctx); err != nil {
		return err
	}
	db := store.DB().WithContext(ctx)
	var kept int
	if err := db.Raw(`SELECT coalesce(max(seq), 0) FROM bench_pages_received`).Scan(&kept).Error; err != nil || kept > 0 {
		fmt.Println("rows per table, kept from an earlier run:", kept)
		return err
	}
	fmt.Println("rows per table:", rows)
	for _, statement := range []string{
		fmt.Sprintf(insertDay, "published", "", "", rows, 1, "now() + interval '30 days'"),
		fmt.Sprintf(insertDay, "received", ", group_name, subscriber, message_id", ", 'group' || i % 5, 'handler', convert_to(id::text, 'UTF8')", rows, 0, "added"),
		`VACUUM ANALYZE bench_pages_published, bench_pages_received`,
		`CHECKPOINT`, // otherwise the first pages compete with the writes of the fill
	} {
		if err := db.Exec(statement).Error; err != nil {
			return err
		}
	}
	return nil
}

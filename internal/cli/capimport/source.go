package capimport

import (
	"cmp"
	"context"
	"database/sql"
	"fmt"
	"strings"

	"gorm.io/gorm"

	"github.com/capbus/gocap/storage"
)

// row is a row of one of CAP's tables. Its times have no zone, so they are read as text.
type row struct {
	id                                                   int64
	version, name, group, content, added, expires, state string
	retries                                              int
}

// A pass reads the succeeded rows of a table, or the others.
type pass struct {
	box       storage.Box
	succeeded bool
}

const pageRows = 200

func syntax(db *gorm.DB, schema string, box storage.Box) (table, parameter string, quote func(string) string) {
	if db.Name() == "mysql" {
		quote = func(name string) string { return "`" + strings.ReplaceAll(name, "`", "``") + "`" }
		return quote(schema + "." + box.String()), "?", quote
	}
	quote = func(name string) string { return `"` + strings.ReplaceAll(name, `"`, `""`) + `"` }
	return quote(schema) + "." + quote(box.String()), "$1", quote
}

// checkGroups refuses a subscription whose group lacks CAP's prefix or has its version. It would
// match no row, so the marks would have the wrong name.
func (c Config) checkGroups(ctx context.Context) error {
	if len(c.Subscriptions) == 0 {
		return nil
	}
	table, _, quote := syntax(c.From, c.Schema, storage.Inbox)
	rows, err := c.From.ConnPool.QueryContext(ctx, fmt.Sprintf("SELECT DISTINCT %s, %s FROM %s", quote("Group"), quote("Version"), table))
	if err != nil {
		return fmt.Errorf("read CAP's table %s: %w", table, err)
	}
	defer rows.Close()
	groups := map[string]string{} // CAP's names by ours
	for rows.Next() {
		var group, version sql.NullString
		if err := rows.Scan(&group, &version); err != nil {
			return fmt.Errorf("read CAP's table %s: %w", table, err)
		}
		groups[strings.TrimSuffix(group.String, "."+cmp.Or(version.String, "v1"))] = group.String
	}
	for _, s := range c.Subscriptions {
		for ours, theirs := range groups {
			if _, known := groups[s.Group]; !known && (strings.HasSuffix(ours, "."+s.Group) || strings.HasSuffix("."+theirs, "."+s.Group)) {
				return fmt.Errorf("CAP has no rows of group %q; write %q, with the prefix and without the version, or leave the subscription out", s.Group, ours)
			}
		}
	}
	return rows.Err()
}

// read returns the next rows in the order of their ids.
func (p pass) read(ctx context.Context, db *gorm.DB, schema string, after int64) (page []row, err error) {
	table, parameter, quote := syntax(db, schema, p.box)
	group, comparison := "''", "<>"
	if p.box == storage.Inbox {
		group = quote("Group")
	}
	if p.succeeded {
		comparison = "="
	}
	asText := func(column string) string {
		if db.Name() == "mysql" {
			return "CAST(" + quote(column) + " AS char)"
		}
		return "to_char(" + quote(column) + ", 'YYYY-MM-DD HH24:MI:SS.US')" // whatever DateStyle is
	}
	columns := []string{quote("Id"), quote("Version"), quote("Name"), group, quote("Content"), asText("Added"), asText("ExpiresAt"), quote("StatusName"), quote("Retries")}
	rows, err := db.ConnPool.QueryContext(ctx, fmt.Sprintf("SELECT %s FROM %s WHERE %s > %s AND %s %s 'Succeeded' ORDER BY 1 LIMIT %d",
		strings.Join(columns, ", "), table, quote("Id"), parameter, quote("StatusName"), comparison, pageRows), after)
	if err != nil {
		return nil, fmt.Errorf("read CAP's table %s: %w", table, err)
	}
	defer rows.Close()
	for rows.Next() {
		var r row
		var version, group, content, expires sql.NullString
		var retries sql.NullInt32
		if err := rows.Scan(&r.id, &version, &r.name, &group, &content, &r.added, &expires, &r.state, &retries); err != nil {
			return nil, fmt.Errorf("read CAP's table %s: %w", table, err)
		}
		r.version = version.String
		r.group = group.String
		r.content = content.String
		r.expires = expires.String
		r.retries = int(retries.Int32)
		page = append(page, r)
	}
	return page, rows.Err()
}

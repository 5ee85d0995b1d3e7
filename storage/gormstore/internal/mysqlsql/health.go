package mysqlsql

import (
	"context"
	"database/sql"

	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore/internal/dialect"
)

// Waiting takes a statement for each owner, group and subscriber: MySQL cannot
// skip-scan in one.
func (d *mysql) Waiting(ctx context.Context, db dialect.Querier, b storage.Box, version string, limit int) ([]dialect.FirstRow, error) {
	columns, names := []string{"free_owner"}, "'', ''"
	at := []any{int64(-1)}
	if b == storage.Inbox {
		columns = []string{"free_owner", "group_name", "subscriber"}
		names = "group_name, subscriber"
		at = []any{int64(-1), []byte{}, []byte{}}
	}
	order := ""
	for _, c := range columns {
		order += c + ", "
	}
	var firsts []dialect.FirstRow
	for {
		behind, args := rowAfter(columns, at)
		var f dialect.FirstRow
		found := false
		err := dialect.SQL("SELECT free_owner, "+names+", due_at - "+mysqlNow+", "+mysqlNow+" - added_at, status FROM "+d.table(b)+mysqlByDue+
			" WHERE version = ? AND "+behind+" ORDER BY "+order+"due_at, seq LIMIT 1", append([]any{[]byte(version)}, args...)...).
			Each(ctx, db, func(rows *sql.Rows) error {
				found = true
				return rows.Scan(&f.Owner, &f.Group, &f.Subscriber, &f.DueIn, &f.Age, &f.Status)
			})
		if err != nil || !found {
			return firsts, err
		}
		if b == storage.Inbox && f.Subscriber == "" {
			if f.Unmatched, err = d.countUnmatched(ctx, db, version, f.Group, limit); err != nil {
				return nil, err
			}
		}
		firsts = append(firsts, f)
		at = []any{f.Owner, []byte(f.Group), []byte(f.Subscriber)}[:len(columns)]
	}
}

func (d *mysql) countUnmatched(ctx context.Context, db dialect.Querier, version, group string, limit int) (int, error) {
	n, err := dialect.ReadAll[int](ctx, db, dialect.SQL("SELECT count(*) FROM (SELECT 1 FROM "+d.Tables().Received+mysqlByKey+
		" WHERE version = ? AND group_name = ? AND subscriber = '' AND open_key = '' LIMIT ?) AS few",
		[]byte(version), []byte(group), limit))
	if err != nil {
		return 0, err
	}
	return n[0], nil
}

func (d *mysql) Versions(ctx context.Context, db dialect.Querier, b storage.Box, limit int) ([]storage.VersionRows, error) {
	in, err := d.Ranges(ctx, db, b, "")
	if err != nil {
		return nil, err
	}
	var list []storage.VersionRows
	counted := map[string]int{}
	count := func(version, rows string, args ...any) error {
		if counted[version] >= limit {
			return nil
		}
		found, err := dialect.SQL("SELECT n.version, n.few, EXISTS (SELECT 1 FROM "+d.Tables().Instances+
			" WHERE box = ? AND version = n.version AND ended_at IS NULL AND beat_at + lease > "+mysqlNow+
			") FROM (SELECT CAST(? AS BINARY) AS version, count(*) AS few FROM ("+rows+" LIMIT ?) AS f WHERE f.counts) AS n WHERE n.few > 0",
			append(append([]any{[]byte(b.String()), []byte(version)}, args...), limit-counted[version])...).VersionRows(ctx, db)
		for _, v := range found {
			counted[version] += v.Rows
		}
		list = append(list, found...)
		return err
	}
	for _, v := range in.Versions {
		if err := count(v, "SELECT TRUE AS counts FROM "+d.table(b)+mysqlByDue+" WHERE version = ? AND free_owner >= 0", []byte(v)); err != nil {
			return nil, err
		}
	}
	for _, l := range in.Lanes {
		where, args := d.inQueues(b, []dialect.KeyedQueue{l})
		if err := count(l.Version, "SELECT ordering_key IS NOT NULL AS counts FROM "+d.table(b)+mysqlByKey+" WHERE "+where, args...); err != nil {
			return nil, err
		}
	}
	return list, nil
}

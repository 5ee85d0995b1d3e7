package pgsql

import (
	"bytes"
	"context"
	"database/sql"
	"encoding/hex"
	"fmt"
	"strconv"

	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore/internal/dialect"
)

// pgHead lists what the steps of a walk over heads carry.
const pgHead = `seq, ordering_key, id, owner, due_at, octet_length(headers) + octet_length(body) AS size`

func (d *postgres) Heads(ctx context.Context, db dialect.Querier, b storage.Box, version string, q storage.HeadQuery) ([]dialect.Head, error) {
	heads, _, err := d.LoadHeads(ctx, db, dialect.HeadLoad{Box: b, Version: version, Queries: []storage.HeadQuery{q}})
	return heads[0], err
}

// LoadHeads implements dialect.HeadLoader. It loads no records for pages.
func (d *postgres) LoadHeads(ctx context.Context, db dialect.Querier, l dialect.HeadLoad) (heads [][]dialect.Head, recs []*storage.Record, err error) {
	query := d.headsOfKeys
	if len(l.Queries[0].Keys) == 0 {
		query = d.headPages
	}
	heads = make([][]dialect.Head, len(l.Queries))
	var s recordScanner
	var i int
	err = query(l).Each(ctx, db, func(rows *sql.Rows) error {
		h, err := dialect.ScanHead(rows, &i, &s.fields, &s.headers, &s.body)
		heads[i] = append(heads[i], h)
		if err != nil || len(s.fields) == 0 {
			return err
		}
		rec, _, err := s.unpack(s.fields)
		if rec != nil {
			rec.Headers = dialect.NotNull(bytes.Clone(s.headers))
			rec.Body = dialect.NotNull(bytes.Clone(s.body))
			recs = append(recs, rec)
		}
		return err
	})
	return heads, recs, err
}

// headColumns selects from pgHead what dialect.ScanHead reads, and then the index of the query.
func (d *postgres) headColumns() string {
	return `seq, ordering_key, uuid_send(id), owner, (SELECT true FROM ` + d.Tables().Instances +
		` WHERE number = owner AND ended_at IS NULL LIMIT 1) IS NOT NULL, ` + pgMicros("due_at") + `, ` + pgMicros("due_at - "+pgNow) + `, size, l.i - 1`
}

// headQueues returns the queries as the table l, and the condition for the unfinished rows of one of them. For a query
// by keys, l.k has the keys, each after its least seq if there is an l.From, and l.n the depth. For a page, they have the preceding key and the limit.
// The subqueries hide the number of queries from the planner, which would otherwise JIT-compile a large poll.
func (a *pgArgs) headQueues(l dialect.HeadLoad) (table, where string) {
	var groups, subscribers, keys []string
	var limits []int64
	for i, q := range l.Queries {
		list, limit := q.Keys, max(1, q.Depth)
		if len(list) == 0 {
			list = []string{q.After}
			limit = q.Limit
		}
		var encoded []byte
		for _, key := range list {
			encoded = append(encoded, ',')
			if l.From != nil {
				encoded = fmt.Appendf(encoded, "%016x", l.From[dialect.QueryKey{Query: i, Key: key}])
			}
			encoded = hex.AppendEncode(encoded, []byte(key))
		}
		groups = append(groups, q.Group)
		subscribers = append(subscribers, q.Subscriber)
		keys = append(keys, string(encoded[1:]))
		limits = append(limits, int64(limit))
	}
	texts := func(list []string) string { return `(SELECT ` + a.add(pgArray(list), "text[]") + `), ` }
	table = `unnest(` + texts(groups) + texts(subscribers) + texts(keys) + `(SELECT ` + a.add(pgNumbers(limits), "bigint[]") + `)) WITH ORDINALITY AS l(g, s, k, n, i)`
	where = `expires_at IS NULL AND version = ` + a.add(l.Version, "text")
	if l.Box == storage.Inbox {
		where += ` AND group_name = l.g AND subscriber = l.s`
	}
	return table, where
}

// indexed returns a table as m, for a query with ORDER BY and LIMIT. The series has one row, but the planner
// expects 1,000, and so uses the index even on an empty table (see ByID).
func (d *postgres) indexed(b storage.Box) string {
	return d.table(b) + ` AS m LEFT JOIN LATERAL (SELECT generate_series(m.seq, m.seq)) AS series ON true`
}

// cachedDepth is the deepest poll by keys whose plan is cached. A deeper one reads enough rows to pay for its planning.
const cachedDepth = 128

// headsOfKeys uses BETWEEN and orders by key, which only the key index can satisfy. With ordering_key = k,
// the planner might scan the primary key. The inner LIMIT is a number that the planner can use. It expects each
// further LIMIT to leave a tenth of the rows, which keeps a deep poll below the cost of JIT compilation.
func (d *postgres) headsOfKeys(l dialect.HeadLoad) dialect.Query {
	var a pgArgs
	depth := cachedDepth
	for _, q := range l.Queries {
		depth = max(depth, q.Depth)
	}
	plan, limit := d.cached, strconv.Itoa(cachedDepth)
	if depth > cachedDepth {
		plan = d.replanned
		limit = a.add(depth, "bigint")
	}
	queues, where := a.headQueues(l)
	keys := `SELECT decode(unnest(string_to_array(l.k, ',')), 'hex') AS k`
	if l.From != nil {
		keys = `SELECT decode(substr(v, 17), 'hex') AS k, ('x' || left(v, 16))::bit(64)::bigint AS low FROM (SELECT unnest(string_to_array(l.k, ',')) AS v) AS s OFFSET 0`
		where += ` AND seq >= n.low`
	}
	rows := `(SELECT m.*, octet_length(headers) + octet_length(body) AS size FROM ` + d.indexed(l.Box) + ` WHERE ` + where +
		` AND ordering_key BETWEEN n.k AND n.k ORDER BY ordering_key, seq LIMIT ` + limit + `) AS h`
	for expected := depth; expected > cachedDepth/10; expected /= 10 {
		rows = `(SELECT * FROM ` + rows + ` LIMIT l.n) AS h`
	}
	wanted := `CASE WHEN owner = ` + a.add(l.Owner, "bigint") + ` AND due_at <= ` + pgNow + ` AND size <= ` + a.add(l.RowBytes, "bigint") + ` THEN `
	fields := pgFields(l.Box)
	if l.Owner != 0 { // Otherwise no record is loaded, and the barrier's lock would refuse a user who may only read.
		fields = d.afterBarrier(&a, l.Owner, fields)
	}
	return plan(`SELECT `+d.headColumns()+`, `+wanted+fields+` END, `+wanted+`headers END, `+wanted+`body END FROM `+queues+
		` CROSS JOIN LATERAL (`+keys+`) AS n CROSS JOIN LATERAL `+rows, a)
}

// headPages takes one step in the key index for each key.
func (d *postgres) headPages(l dialect.HeadLoad) dialect.Query {
	var a pgArgs
	queues, where := a.headQueues(l)
	after := func(key string) string {
		return `(SELECT ` + pgHead + ` FROM ` + d.indexed(l.Box) + ` WHERE ` + where + ` AND ordering_key > ` + key + ` ORDER BY ordering_key, seq LIMIT 1) AS h`
	}
	return d.replanned(`SELECT `+d.headColumns()+`, NULL::bytea, NULL::bytea, NULL::bytea FROM `+queues+
		` CROSS JOIN LATERAL (WITH RECURSIVE hop AS (SELECT 1 AS n, h.* FROM `+after(`decode(l.k, 'hex')`)+
		` UNION ALL SELECT hop.n + 1, h.* FROM hop CROSS JOIN LATERAL `+after(`hop.ordering_key`)+` WHERE hop.n < l.n) SELECT * FROM hop) AS h`, a)
}

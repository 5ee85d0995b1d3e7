package pgsql

import (
	"bytes"
	"context"
	"database/sql"

	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore/internal/dialect"
)

// LoadHeads implements dialect.HeadLoader.
func (d *postgres) LoadHeads(ctx context.Context, db dialect.Querier, l dialect.HeadLoad) (heads []dialect.Head, recs []*storage.Record, err error) {
	var a pgArgs
	wanted := `CASE WHEN owner = ` + a.add(l.Owner, "bigint") + ` AND due_at <= ` + pgNow + ` AND size <= ` + a.add(l.RowBytes, "bigint") + ` THEN `
	text := `SELECT ` + d.headColumns() + `, ` + wanted + pgFields(l.Box) + ` END, ` + wanted + `headers END, ` + wanted + `body END FROM ` +
		d.firstRows(&a, l.Box, l.Version, l.Query, `*, octet_length(headers) + octet_length(body) AS size`)
	var s recordScanner
	err = d.replanned(text, a).Each(ctx, db, func(rows *sql.Rows) error {
		h, err := dialect.ScanHead(rows, &s.fields, &s.headers, &s.body)
		heads = append(heads, h)
		if err != nil || len(s.fields) == 0 {
			return err
		}
		rec, _, err := s.unpack(s.fields)
		if rec != nil {
			rec.Headers, rec.Body = dialect.NotNull(bytes.Clone(s.headers)), dialect.NotNull(bytes.Clone(s.body))
			recs = append(recs, rec)
		}
		return err
	})
	return heads, recs, err
}

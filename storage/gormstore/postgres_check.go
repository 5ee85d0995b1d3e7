package gormstore

import "context"

// pgTables joins the names in $2 with their tables, found as a statement would find
// them. $1 is what precedes a name, including the opening quote.
const pgTables = ` FROM unnest($2::text[]) AS t(name) JOIN pg_catalog.pg_class AS c ON c.oid = to_regclass($1::text || t.name || '"')`

// catalogColumns requires no value where a trigger may supply it.
func (d *postgres) catalogColumns(tables []string) query {
	return d.kept(`SELECT t.name, a.attname::text, (SELECT typname::text FROM pg_catalog.pg_type WHERE oid = a.atttypid),`+
		` a.attnotnull AND NOT a.atthasdef AND a.attidentity = '' AND NOT c.relhastriggers`+pgTables+
		` JOIN pg_catalog.pg_attribute AS a ON a.attrelid = c.oid WHERE a.attnum > 0 AND NOT a.attisdropped`, d.catalogArgs(tables))
}

func (d *postgres) catalogIndexes(tables []string) query {
	return d.kept(`SELECT t.name, (SELECT relname::text FROM pg_catalog.pg_class WHERE oid = i.indexrelid),`+
		` i.indisunique AND i.indimmediate AND i.indpred IS NULL AND i.indexprs IS NULL,`+
		` (SELECT coalesce(string_agg(attname::text, ','), '') FROM pg_catalog.pg_attribute`+
		` WHERE attrelid = c.oid AND attnum = ANY((i.indkey::int2[])[0:i.indnkeyatts - 1]))`+pgTables+
		` JOIN pg_catalog.pg_index AS i ON i.indrelid = c.oid WHERE i.indisvalid`, d.catalogArgs(tables))
}

func (d *postgres) catalogArgs(tables []string) pgArgs {
	return pgArgs{[]any{d.schema + `"` + d.prefix, pgArray(tables)}}
}

// checkWritable tries a write instead of reading a setting: the refusal also makes
// the pool of package postgres reconnect, which finds the primary after a failover.
func (d *postgres) checkWritable(ctx context.Context, s *Store) error {
	_, err := d.own(`UPDATE `+d.instances+` SET lease = lease WHERE false`, pgArgs{}).exec(ctx, s.pool)
	return err
}

package durable

// PostgresRepairs returns two SQL columns for the fields of Repairs. tables is a list of regclass expressions,
// and ordered the part of it whose column seq gives the order of messages.
func PostgresRepairs(tables, ordered string) string {
	return `(SELECT coalesce(string_agg('ALTER TABLE ' || oid::regclass::text || ' SET LOGGED', '; ' ORDER BY oid), '')` +
		` FROM pg_catalog.pg_class WHERE relpersistence = 'u' AND oid IN (` + tables + `)),` +
		` (SELECT coalesce(string_agg('ALTER SEQUENCE ' || seqrelid::regclass::text || ' CACHE 1', '; ' ORDER BY seqrelid), '')` +
		` FROM pg_catalog.pg_sequence JOIN pg_catalog.pg_depend ON objid = seqrelid AND classid = 'pg_catalog.pg_class'::regclass` +
		` JOIN pg_catalog.pg_attribute ON attrelid = refobjid AND attnum = refobjsubid AND attname = 'seq'` +
		` WHERE seqcache > 1 AND refobjid IN (` + ordered + `))`
}

// Repairs holds the statements that tables on PostgreSQL need to keep messages and their order. An empty one is not needed.
type Repairs struct{ LogTables, UncacheSequences string }

// Faults returns a risk with its remedy for each repair.
func (r Repairs) Faults() (faults []string) {
	if r.LogTables != "" {
		faults = append(faults, "a crash or a failover empties an UNLOGGED table; run `"+r.LogTables+"`")
	}
	if r.UncacheSequences != "" {
		faults = append(faults, "a sequence with CACHE above 1 changes the order of a key's messages; run `"+r.UncacheSequences+"`")
	}
	return faults
}

package dialect

import "strings"

// Tables holds the quoted names of the tables. It is immutable.
type Tables struct {
	Published, Received, Instances, Locks, Migrations, Chunks, Metadata, Sagas, Schedules string

	// Located means that the names do not depend on the state of a connection.
	Located bool

	quote, prefix string
	schemas       map[string]string
	placeholders  *strings.Replacer
}

// TableNames returns the names of all tables, without the prefix.
func TableNames() []string {
	return []string{"published", "received", "instances", "lock", "migrations", "chunks", "bus_metadata", "sagas", "schedules"}
}

// NewTables qualifies each of TableNames with its schema, unless that is empty.
func NewTables(quote, prefix string, schemaOf func(table string) string, located bool) *Tables {
	t := &Tables{Located: located, quote: quote, prefix: prefix, schemas: make(map[string]string)}
	var pairs []string
	for _, table := range TableNames() {
		t.schemas[table] = schemaOf(table)
		// The closing quote is left out, so that this also matches the table's indexes.
		pairs = append(pairs, "{schema}"+quote+"{prefix}"+table, strings.TrimSuffix(t.Of(table), quote))
	}
	t.placeholders = strings.NewReplacer(append(pairs, "{prefix}", prefix)...)
	t.Published = t.Of("published")
	t.Received = t.Of("received")
	t.Instances = t.Of("instances")
	t.Locks = t.Of("lock")
	t.Migrations = t.Of("migrations")
	t.Chunks = t.Of("chunks")
	t.Metadata = t.Of("bus_metadata")
	t.Sagas = t.Of("sagas")
	t.Schedules = t.Of("schedules")
	return t
}

// Schema returns the unquoted schema of one of TableNames.
func (t *Tables) Schema(table string) string { return t.schemas[table] }

// Of returns the full name of one of TableNames.
func (t *Tables) Of(table string) string {
	if schema := t.schemas[table]; schema != "" {
		return t.Quote(schema) + "." + t.Quote(t.prefix+table)
	}
	return t.Quote(t.prefix + table)
}

// Quote quotes an identifier.
func (t *Tables) Quote(name string) string {
	return t.quote + strings.ReplaceAll(name, t.quote, t.quote+t.quote) + t.quote
}

// Expand fills in the schema and prefix of a migration.
func (t *Tables) Expand(text string) string { return t.placeholders.Replace(text) }

// Together runs queries that have no arguments in one round trip, for their errors only.
func Together(queries []Query) Query {
	texts := make([]string, len(queries))
	for i, q := range queries {
		texts[i] = "EXISTS (" + q.Text + ")"
	}
	return SQL("SELECT " + strings.Join(texts, ", "))
}

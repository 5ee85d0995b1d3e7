package sqlqueue

import "strings"

// tables are the quoted names.
type tables struct {
	messages, deliveries, groups, bindings, receivers, state string

	prefix string // of names without a schema, such as indexes
	schema string
}

func (c Config) tables() tables {
	name := func(s string) string { return c.tableName(c.TablePrefix + "queue_" + s) }
	return tables{
		messages: name("messages"), deliveries: name("deliveries"), groups: name("groups"),
		bindings: name("bindings"), receivers: name("receivers"), state: name("state"),
		prefix: c.TablePrefix + "queue_", schema: c.Schema,
	}
}

// tableName quotes a name, and the schema that the table is in. Neither has a
// quote in it, see validate.
func (c Config) tableName(name string) string {
	mark := `"`
	if c.Driver.Kind() == MySQL {
		mark = "`"
	}
	quote := func(s string) string { return mark + strings.ReplaceAll(s, mark, mark+mark) + mark }
	if c.Schema == "" {
		return quote(name)
	}
	return quote(c.Schema) + "." + quote(name)
}

// SetupSQL returns an idempotent script that creates or upgrades the tables; on
// PostgreSQL it may run concurrently. A service then needs only SELECT, INSERT, UPDATE
// and DELETE on the tables, and on PostgreSQL USAGE on the schema.
func SetupSQL(cfg Config) string {
	cfg = cfg.withDefaults()
	t := cfg.tables()
	if cfg.Driver.Kind() == MySQL {
		return strings.Join(t.mysqlSetup(), ";\n") + ";\n"
	}
	return t.postgresSetup()
}

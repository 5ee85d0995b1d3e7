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

// tableName quotes a name, and the schema that the table is in.
func (c Config) tableName(name string) string {
	if c.Schema == "" {
		return c.quote(name)
	}
	return c.quote(c.Schema) + "." + c.quote(name)
}

func (c Config) quote(name string) string {
	mark := `"`
	if c.Driver.Kind() == MySQL {
		mark = "`"
	}
	return mark + strings.ReplaceAll(name, mark, mark+mark) + mark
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
	return t.postgresSetup(cfg.postgresCreateSchema())
}

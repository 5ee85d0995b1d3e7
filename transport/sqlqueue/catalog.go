package sqlqueue

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
)

// catalog maps table names, without their prefix, to properties such as
// "column seq bigint" and "primary key (seq)".
type catalog map[string][]string

// mandatory starts the property of a column that is NOT NULL and has no default.
const mandatory = "mandatory "

// readCatalog describes those of the queue's tables that exist.
func (c *core) readCatalog(ctx context.Context) (catalog, error) {
	var names []string
	for table := range c.dialect.required() {
		names = append(names, c.tables.prefix+table)
	}
	slices.Sort(names)
	found := catalog{}
	query, args := c.dialect.catalogQuery(names)
	err := c.each(ctx, func(scan func(...any) error) error {
		var table, property string
		if err := scan(&table, &property); err != nil {
			return err
		}
		table = table[len(c.tables.prefix):]
		found[table] = append(found[table], property)
		return nil
	}, query, args...)
	return found, err
}

// compare returns an error that names everything the tables lack.
func (c *core) compare(found catalog) error {
	required := c.dialect.required()
	var problems []string
	for _, table := range slices.Sorted(maps.Keys(required)) {
		if diff := differences(found[table], required[table]); len(diff) > 0 {
			problems = append(problems, "table "+c.cfg.tableName(c.tables.prefix+table)+" "+strings.Join(diff, ", "))
		}
	}
	if len(problems) == 0 {
		return nil
	}
	return fmt.Errorf("%w: %s; repair the tables to match SetupSQL, or choose another Config.TablePrefix", errSchema, strings.Join(problems, "; "))
}

// differences allows additional indexes, and additional columns that an insert can omit.
func differences(found, required []string) []string {
	if len(found) == 0 {
		return []string{"is missing or not accessible"}
	}
	var diff []string
	for _, property := range required {
		if !slices.Contains(found, property) {
			diff = append(diff, "lacks "+property)
		}
	}
	for _, property := range found {
		column, ok := strings.CutPrefix(property, mandatory)
		if ok && !slices.ContainsFunc(required, func(r string) bool { return strings.HasPrefix(r, column+" ") }) {
			diff = append(diff, "has an unknown "+column+" without a default")
		}
	}
	return diff
}

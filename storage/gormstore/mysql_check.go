package gormstore

import "context"

func (d *mysql) catalogColumns(tables []string) query {
	return d.catalog(tables, "column_name, data_type, is_nullable = 'NO' AND column_default IS NULL AND extra = ''"+
		" FROM information_schema.columns", "")
}

func (d *mysql) catalogIndexes(tables []string) query {
	return d.catalog(tables, "index_name, MAX(non_unique) = 0 AND COUNT(sub_part) = 0, GROUP_CONCAT(IFNULL(column_name, ''))"+
		" FROM information_schema.statistics", " GROUP BY index_name")
}

// catalog asks for each table separately. Given anything but one name, MariaDB
// searches all tables of the database and ignores case.
func (d *mysql) catalog(tables []string, selection, grouping string) query {
	var u union
	for _, t := range tables {
		in, args := "DATABASE()", []any{t, d.prefix + t}
		if d.schema != "" {
			in, args = "?", append(args, d.schema)
		}
		u.add("SELECT ?, "+selection+" WHERE table_name = ? AND table_schema = "+in+grouping, args...)
	}
	return u.query()
}

// checkWritable tries a write, because read_only does not apply to every user.
func (d *mysql) checkWritable(ctx context.Context, s *Store) error {
	_, err := s.pool.ExecContext(ctx, "UPDATE "+d.instances+" SET lease = lease WHERE number = 0 LIMIT 0")
	return err
}

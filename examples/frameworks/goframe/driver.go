package main

import (
	"context"
	"strings"

	"github.com/gogf/gf/v2/database/gdb"
)

// smallDriver has enough of the dialects of SQLite and MySQL for this example. In your service, give register
// the driver that you use already, such as mysql.New() of GoFrame's contrib/drivers.
type smallDriver struct{ gdb.DriverDefault }

func (*smallDriver) New(core *gdb.Core, _ *gdb.ConfigNode) (gdb.DB, error) {
	return &smallDriver{gdb.DriverDefault{Core: core}}, nil
}

func (*smallDriver) GetChars() (left, right string) { return "`", "`" }

func (d *smallDriver) TableFields(ctx context.Context, table string, _ ...string) (map[string]*gdb.TableField, error) {
	link, err := d.MasterLink()
	if err != nil {
		return nil, err
	}
	rows, err := link.QueryContext(ctx, "SELECT * FROM "+d.QuoteWord(table)+" LIMIT 0")
	if err != nil {
		return nil, err
	}
	defer rows.Close()
	columns, err := rows.ColumnTypes()
	if err != nil {
		return nil, err
	}
	fields := map[string]*gdb.TableField{}
	for i, column := range columns {
		fields[column.Name()] = &gdb.TableField{Index: i, Name: column.Name(), Type: strings.ToLower(column.DatabaseTypeName())}
	}
	return fields, rows.Err()
}

package pgsql

import (
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore/internal/dialect"
)

// firstRows builds a statement that reads a table only with ORDER BY … LIMIT 1, in orders that a
// single index provides. Planning it takes several times as long as running it.
type firstRows struct {
	table  string // follows FROM
	finish func(text string, a pgArgs) dialect.Query
}

// firstRowsOf joins the table with a series if plans are cached. That makes LIMIT 1 a tiny share of the
// rows, so that the planner prefers the index to a sort even while the table is empty.
func (d *postgres) firstRowsOf(b storage.Box) firstRows {
	if d.unprepared != nil && !d.keepsPlans() { // an application's own pool may cache any plan
		return firstRows{d.table(b), d.replanned}
	}
	return firstRows{d.table(b) + ` AS m LEFT JOIN LATERAL (SELECT generate_series(1, 1000), m.seq AS of_row) AS series ON true`, d.cached}
}

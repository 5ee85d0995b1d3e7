package pgsql

import (
	"slices"
	"strconv"
	"strings"

	"github.com/capbus/gocap/internal/sqltx/database/dberror"
	"github.com/capbus/gocap/storage/gormstore/internal/dialect"
)

var _ dialect.RowCounter = (*postgres)(nil)

// wrongRowCount is in the server's error, whatever its language.
const wrongRowCount = "gocap: ownership lost, rows still owned: "

// RequireRows raises its error with a failing cast, which needs no function in the schema. The
// text contains the count, so that the planner cannot evaluate it early.
func (d *postgres) RequireRows(update dialect.Query, n int) dialect.Query {
	text := `WITH changed AS (` + update.Text + ` RETURNING 1) SELECT ('` + wrongRowCount + `' || count(*)::text)::int FROM changed HAVING count(*) <> `
	if len(update.Args) == 0 {
		return dialect.SQL(text + strconv.Itoa(n))
	}
	options := 0
	if d.inTx != nil { // it is not a parameter
		options = 1
	}
	a := pgArgs{slices.Clone(update.Args[options:])}
	text += a.add(n, "bigint")
	return d.outcomeQuery(dialect.Completion{InTx: true}, text, a)
}

func (d *postgres) IsWrongRowCount(err error) bool {
	return dberror.Postgres(err) == "22P02" && strings.Contains(err.Error(), wrongRowCount) // invalid text representation
}

package pgsql

import (
	"encoding/hex"
	"fmt"
	"strconv"
	"strings"

	"github.com/capbus/gocap/storage"
)

// names is a list of lock names as a table.
func (a *pgArgs) names(list []string) string {
	parts := make([]string, len(list))
	for i, name := range list {
		parts[i] = hex.EncodeToString([]byte(name))
	}
	return `(SELECT decode(unnest(` + a.add(`{`+strings.Join(parts, ",")+`}`, "text[]") + `), 'hex') AS name) AS n`
}

// pgArgs numbers the parameters of a text. Every parameter is cast where it
// stands, so that the text means the same in every mode of the driver: prepared,
// described or simple.
type pgArgs struct{ args []any }

func (a *pgArgs) add(v any, typ string) string {
	a.args = append(a.args, v)
	return `$` + strconv.Itoa(len(a.args)) + `::` + typ
}

// opaqueIDs is an array whose length the planner cannot see, and takes for ten. For hundreds of
// ids it would scan a table of tens of thousands of rows, which is slower than the index.
func (a *pgArgs) opaqueIDs(ids []storage.ID) string {
	return `(SELECT ` + a.add(pgIDs(ids), "uuid[]") + `)::uuid[]`
}

// pgIDs is a list of ids as the text of an array, which every driver sends.
func pgIDs(ids []storage.ID) string {
	b := make([]byte, 0, 2+37*len(ids))
	for _, id := range ids {
		b = id.Append(append(b, ','))
	}
	if len(b) == 0 {
		return `{}`
	}
	b[0] = '{'
	return string(append(b, '}'))
}

// literalIDs is a list of ids for the text of a statement.
func literalIDs(ids []storage.ID) string {
	literals := make([]string, len(ids))
	for i, id := range ids {
		literals[i] = `'` + hex.EncodeToString(id[:]) + `'::uuid`
	}
	return strings.Join(literals, `,`)
}

func pgNumbers(list []int64) string {
	b := append(make([]byte, 0, 2+8*len(list)), '{')
	for i, n := range list {
		if i > 0 {
			b = append(b, ',')
		}
		b = strconv.AppendInt(b, n, 10)
	}
	return string(append(b, '}'))
}

// pgArray is a list as the text of an array, which every driver can send.
func pgArray[T string | int64 | bool](list []T) string {
	parts := make([]string, len(list))
	for i, v := range list {
		parts[i] = `"` + strings.ReplaceAll(strings.ReplaceAll(fmt.Sprint(v), `\`, `\\`), `"`, `\"`) + `"`
	}
	return `{` + strings.Join(parts, ",") + `}`
}

// idIn is the condition for rows with these ids. On a pool that prepares statements, a
// generic plan made for a small table would keep scanning it as it grows. The subquery
// never runs; its estimated cost, which only a generic plan has, prevents that plan.
func (d *postgres) idIn(a *pgArgs, ids []storage.ID) string {
	if d.unprepared != nil {
		return `id = ANY(` + a.opaqueIDs(ids) + `)`
	}
	list := a.add(pgIDs(ids), "uuid[]")
	return `id = ANY(` + list + `) AND (` + list + ` IS NOT NULL OR (SELECT count(*) FROM generate_series(1, 1000000)) > 0)`
}

// idAmong returns the condition for rows with one of the ids. It avoids an array for a single id, so that a handler's
// transaction can reuse its plan.
func (d *postgres) idAmong(a *pgArgs, ids []storage.ID) string {
	if len(ids) == 1 {
		return `id = ` + a.add(ids[0].String(), "uuid") + preferIndex(`seq`)
	}
	return d.idIn(a, ids)
}

// preferIndex is a condition that always holds, given a positive number from the row. Its
// subquery never runs, but the planner charges it to every row that it reads. A plan that is
// cached while a table is small then uses the index, and stays fast as the table grows.
func preferIndex(number string) string {
	return ` AND (` + number + ` > 0 OR (SELECT count(*) FROM generate_series(1, ` + number + `)) = 0)`
}

package pgsql

import (
	"strings"

	"github.com/capbus/gocap/internal/sqltx/database/dberror"
)

// pgDenied is the SQLSTATE for a missing privilege.
const pgDenied = "42501"

func (d *postgres) IsTransient(err error) bool {
	switch dberror.Postgres(err) {
	case "40001", "40P01", "55P03": // serialization failure, deadlock, lock not available
		return true
	case "23505":
		// Inserts skip duplicates, so the sequence was set back and seq is taken. A retry
		// draws new values.
		return !d.userConstraint(err)
	}
	return false
}

func (d *postgres) IsConflict(err error) bool {
	state := dberror.Postgres(err)
	return state == "40001" || state == "40P01" // serialization failure, deadlock
}

func (d *postgres) IsSeqTaken(err error) bool {
	_, constraint := violated(err)
	return dberror.Postgres(err) == "23505" && strings.HasSuffix(constraint, "_pkey")
}

// userConstraint reports whether err names a constraint that the application has
// added to the inbox table.
func (d *postgres) userConstraint(err error) bool {
	table, name := violated(err)
	return table == d.prefix+"received" && !strings.HasSuffix(name, "_pkey") && name != table+"_id_key"
}

// violated returns the constraint that err names. The fields are those of pgx and of lib/pq.
func violated(err error) (table, constraint string) {
	for _, v := range dberror.Structs(err) {
		for _, suffix := range []string{"Name", ""} {
			if f := v.FieldByName("Table" + suffix); f.IsValid() {
				return f.String(), v.FieldByName("Constraint" + suffix).String()
			}
		}
	}
	return "", ""
}

func (d *postgres) IsBadData(err error) bool {
	switch st := dberror.Postgres(err); {
	case d.IsTransient(err):
		return false
	case strings.HasPrefix(st, "22"), strings.HasPrefix(st, "23"), st == "54000": // data, integrity, index row too large
		return true
	}
	return false
}

// IsDuplicate: the inserts skip what is there.
func (d *postgres) IsDuplicate(error) bool { return false }

func (d *postgres) IsServerError(err error) bool { return dberror.Postgres(err) != "" }

func (d *postgres) IsTxEnded(err error) bool {
	switch dberror.Postgres(err) {
	case "25P02", "25P01", "25P03": // failed transaction, none, idle for too long
		return true
	}
	return false
}

func (d *postgres) IsMissingTable(err error) bool {
	state := dberror.Postgres(err)
	return state == "42P01" || state == "3F000" // undefined table, schema
}

func (d *postgres) IsDenied(err error) bool { return dberror.Postgres(err) == pgDenied }

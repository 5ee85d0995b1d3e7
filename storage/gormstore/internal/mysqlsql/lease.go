package mysqlsql

import (
	"slices"
	"strings"

	"github.com/capbus/gocap/internal/message/ids"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore/internal/dialect"
)

// LockJoin locks one row, which serializes joins.
func (d *mysql) LockJoin() dialect.Query {
	return dialect.SQL("INSERT INTO " + d.Tables().Locks + " (name, holder, held_until) VALUES ('join', 0, 0) ON DUPLICATE KEY UPDATE name = name")
}

func (d *mysql) OtherDestination(in storage.Instance) dialect.Query {
	transport, destination := placeOf(in)
	return dialect.SQL("SELECT transport, destination FROM "+d.Tables().Instances+
		" WHERE box = ? AND version = ? AND ended_at IS NULL AND beat_at + lease > "+mysqlNow+
		" AND destination <> '' AND (transport <> ? OR destination <> ?) LIMIT 1",
		[]byte(in.Box.String()), []byte(in.Version), transport, destination)
}

// placeOf returns an instance's transport and destination as stored.
func placeOf(in storage.Instance) (transport, destination []byte) {
	return []byte(ids.Short(in.Transport)), []byte(ids.Short(in.Destination))
}

func (d *mysql) Join(number int64, in storage.Instance) dialect.Query {
	transport, destination := placeOf(in)
	return dialect.SQL("INSERT INTO "+d.Tables().Instances+
		" (number, box, version, transport, destination, joined_at, beat_at, lease)"+
		" VALUES (?, ?, ?, ?, ?, "+mysqlNow+", "+mysqlNow+", ?)",
		number, []byte(in.Box.String()), []byte(in.Version), transport, destination, dialect.MicrosUp(in.Lease))
}

// Heartbeat changes a value even within one microsecond: the server does not count a
// row that stays as it is, and the beat would seem lost.
func (d *mysql) Heartbeat(number int64) dialect.Query {
	return dialect.SQL("UPDATE "+d.Tables().Instances+" SET beat_at = IF(beat_at = "+mysqlNow+", beat_at + 1, "+mysqlNow+
		") WHERE number = ? AND ended_at IS NULL", number)
}

func (d *mysql) Leave(number int64) dialect.Query {
	return dialect.SQL("UPDATE "+d.Tables().Instances+" SET ended_at = "+mysqlNow+" WHERE number = ? AND ended_at IS NULL", number)
}

func (d *mysql) Live(number int64) dialect.Query {
	return dialect.SQL("SELECT number FROM "+d.Tables().Instances+mysqlWhereLive, number)
}

const mysqlWhereLive = " WHERE number = ? AND ended_at IS NULL AND beat_at + lease > " + mysqlNow

func (d *mysql) Heartbeats() dialect.Query {
	return dialect.SQL("SELECT number, beat_at, lease, beat_at + lease <= " + mysqlNow +
		" FROM " + d.Tables().Instances + " WHERE ended_at IS NULL")
}

func (d *mysql) DeclareDead(b dialect.Heartbeat) dialect.Query {
	return dialect.SQL("UPDATE "+d.Tables().Instances+" SET ended_at = "+mysqlNow+", died = 1"+
		" WHERE number = ? AND ended_at IS NULL AND (beat_at = ? OR beat_at + lease <= "+mysqlNow+")", b.Owner, b.At)
}

func (d *mysql) OwnerStates(numbers []int64) dialect.Query {
	return dialect.SQL("SELECT number, ended_at IS NULL, died FROM "+d.Tables().Instances+
		" WHERE number IN ("+dialect.Placeholders(len(numbers))+")", dialect.Args(numbers)...)
}

func (d *mysql) OldInstances() dialect.Query {
	return dialect.SQL("SELECT number FROM " + d.Tables().Instances + " WHERE ended_at <= " + mysqlNow + " - 86400000000")
}

func (d *mysql) DeleteInstances(numbers []int64) dialect.Query {
	return dialect.SQL("DELETE i FROM "+d.Tables().Instances+" AS i FORCE INDEX (PRIMARY) WHERE number IN ("+dialect.Placeholders(len(numbers))+")",
		dialect.Args(numbers)...)
}

func (d *mysql) OtherOwners(b storage.Box, version string, number int64) dialect.Query {
	return dialect.SQL("SELECT number FROM "+d.Tables().Instances+
		" WHERE ended_at IS NULL AND box = ? AND version = ? AND number <> ?",
		[]byte(b.String()), []byte(version), number)
}

func (d *mysql) LockStates(names []string) dialect.Query {
	return dialect.SQL("SELECT name, holder, held_until - "+mysqlNow+" FROM "+d.Tables().Locks+
		" WHERE name IN ("+dialect.Placeholders(len(names))+")", byteArgs(names)...)
}

// Acquire: assignments take place in the order of their writing, so the second
// condition sees the new holder.
func (d *mysql) Acquire(names []string, holder, ttl int64) dialect.Query {
	wanted := "SELECT CAST(? AS BINARY) AS wanted" + strings.Repeat(" UNION ALL SELECT CAST(? AS BINARY)", len(names)-1)
	return dialect.Query{Text: "INSERT INTO " + d.Tables().Locks + " (" + dialect.LockColumns + ") SELECT wanted, number, " + mysqlNow + " + ?" +
		" FROM (" + wanted + ") AS w CROSS JOIN " + d.Tables().Instances + mysqlWhereLive + " FOR UPDATE ON DUPLICATE KEY UPDATE" +
		" holder = IF(holder = VALUES(holder) OR held_until <= " + mysqlNow + ", VALUES(holder), holder)," +
		" held_until = IF(holder = VALUES(holder), VALUES(held_until), held_until)", Args: slices.Concat([]any{ttl}, byteArgs(names), []any{holder})}
}

func (d *mysql) Unlock(names []string, holder int64) dialect.Query {
	return dialect.SQL("DELETE l FROM "+d.Tables().Locks+" AS l FORCE INDEX (PRIMARY) WHERE name IN ("+dialect.Placeholders(len(names))+") AND holder = ?",
		append(byteArgs(names), holder)...)
}

func byteArgs(list []string) []any {
	args := make([]any, len(list))
	for i, s := range list {
		args[i] = []byte(s)
	}
	return args
}

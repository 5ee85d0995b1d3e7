package sqlitesql

import (
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore/internal/dialect"
)

func (d *sqlite) LockJoin() dialect.Query { return d.WriteLock() }

func (d *sqlite) OtherDestination(in storage.Instance) dialect.Query {
	return dialect.SQL(`SELECT transport, destination FROM `+d.instances+
		` WHERE box = ? AND version = ? AND ended_at IS NULL AND beat_at + lease > `+sqliteNow+
		` AND destination <> '' AND (transport <> ? OR destination <> ?) LIMIT 1`,
		in.Box.String(), in.Version, in.Transport, in.Destination)
}

func (d *sqlite) Join(number int64, in storage.Instance) dialect.Query {
	return dialect.SQL(`INSERT INTO `+d.instances+
		` (number, box, version, transport, destination, joined_at, beat_at, lease)`+
		` VALUES (?, ?, ?, ?, ?, `+sqliteNow+`, `+sqliteNow+`, ?)`,
		number, in.Box.String(), in.Version, in.Transport, in.Destination, dialect.MicrosUp(in.Lease))
}

func (d *sqlite) Heartbeat(number int64) dialect.Query {
	return dialect.SQL(`UPDATE `+d.instances+` SET beat_at = `+sqliteNow+` WHERE number = ? AND ended_at IS NULL`, number)
}

func (d *sqlite) Leave(number int64) dialect.Query {
	return dialect.SQL(`UPDATE `+d.instances+` SET ended_at = `+sqliteNow+` WHERE number = ? AND ended_at IS NULL`, number)
}

func (d *sqlite) Live(number int64) dialect.Query {
	return dialect.SQL(`SELECT number FROM `+d.instances+` WHERE number = ? AND ended_at IS NULL AND beat_at + lease > `+sqliteNow, number)
}

func (d *sqlite) Heartbeats() dialect.Query {
	return dialect.SQL(`SELECT number, beat_at, lease, beat_at + lease <= ` + sqliteNow +
		` FROM ` + d.instances + ` WHERE ended_at IS NULL`)
}

func (d *sqlite) DeclareDead(b dialect.Heartbeat) dialect.Query {
	return dialect.SQL(`UPDATE `+d.instances+` SET ended_at = `+sqliteNow+`, died = 1`+
		` WHERE number = ? AND ended_at IS NULL AND (beat_at = ? OR beat_at + lease <= `+sqliteNow+`)`, b.Owner, b.At)
}

func (d *sqlite) OwnerStates(numbers []int64) dialect.Query {
	return dialect.SQL(`SELECT number, ended_at IS NULL, died FROM `+d.instances+
		` WHERE number IN (`+dialect.Placeholders(len(numbers))+`)`, dialect.Args(numbers)...)
}

func (d *sqlite) OldInstances() dialect.Query {
	return dialect.SQL(`SELECT number FROM ` + d.instances + ` WHERE ended_at <= ` + sqliteNow + ` - 86400000000`)
}

func (d *sqlite) DeleteInstances(numbers []int64) dialect.Query {
	return dialect.SQL(`DELETE FROM `+d.instances+` WHERE number IN (`+dialect.Placeholders(len(numbers))+`)`, dialect.Args(numbers)...)
}

func (d *sqlite) OtherOwners(b storage.Box, version string, number int64) dialect.Query {
	return dialect.SQL(`SELECT number FROM `+d.instances+
		` WHERE ended_at IS NULL AND box = ? AND version = ? AND number <> ?`, b.String(), version, number)
}

func (d *sqlite) LockStates(names []string) dialect.Query {
	return dialect.SQL(`SELECT CAST(name AS BLOB), holder, held_until - `+sqliteNow+` FROM `+d.locks+
		` WHERE name IN (`+dialect.Placeholders(len(names))+`)`, dialect.Args(names)...)
}

func (d *sqlite) Acquire(names []string, holder, ttl int64) dialect.Query {
	var args []any
	for _, n := range names {
		args = append(args, n, holder, ttl)
	}
	live := d.Live(holder)
	return dialect.SQL(`WITH v(name, holder, ttl) AS (VALUES `+dialect.Tuples(len(names), `(?,?,?)`)+`) INSERT INTO `+d.locks+
		` (`+dialect.LockColumns+`) SELECT name, holder, `+sqliteNow+` + ttl FROM v WHERE EXISTS (`+live.Text+`) ON CONFLICT (name) DO UPDATE`+
		` SET holder = excluded.holder, held_until = excluded.held_until`+
		` WHERE holder = excluded.holder OR held_until <= `+sqliteNow, append(args, live.Args...)...)
}

func (d *sqlite) Unlock(names []string, holder int64) dialect.Query {
	return dialect.SQL(`DELETE FROM `+d.locks+` WHERE name IN (`+dialect.Placeholders(len(names))+`) AND holder = ?`, append(dialect.Args(names), holder)...)
}

package pgsql

import (
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore/internal/dialect"
)

// LockJoin lets one instance join at a time.
func (d *postgres) LockJoin() dialect.Query { return d.advisory("join") }

func (d *postgres) OtherDestination(in storage.Instance) dialect.Query {
	var a pgArgs
	return d.replanned(`SELECT transport, destination FROM `+d.Tables().Instances+` WHERE box = `+a.add(in.Box.String(), "text")+
		` AND version = `+a.add(in.Version, "text")+` AND ended_at IS NULL AND beat_at + `+pgSpan("lease")+` > `+pgNow+
		` AND destination <> '' AND (transport <> `+a.add(in.Transport, "text")+
		` OR destination <> `+a.add(in.Destination, "text")+`) LIMIT 1`, a)
}

func (d *postgres) Join(number int64, in storage.Instance) dialect.Query {
	var a pgArgs
	return d.replanned(`INSERT INTO `+d.Tables().Instances+` (number, box, version, transport, destination, joined_at, beat_at, lease) VALUES (`+
		a.add(number, "bigint")+`, `+a.add(in.Box.String(), "text")+`, `+a.add(in.Version, "text")+`, `+
		a.add(in.Transport, "text")+`, `+a.add(in.Destination, "text")+`, `+pgClock+`, `+pgClock+`, `+
		a.add(dialect.MicrosUp(in.Lease), "bigint")+`)`, a)
}

func (d *postgres) Heartbeat(number int64) dialect.Query {
	var a pgArgs
	return d.replanned(`UPDATE `+d.Tables().Instances+` SET beat_at = `+pgClock+` WHERE number = `+a.add(number, "bigint")+
		` AND ended_at IS NULL`, a)
}

func (d *postgres) Leave(number int64) dialect.Query {
	var a pgArgs
	return d.replanned(`UPDATE `+d.Tables().Instances+` SET ended_at = `+pgClock+` WHERE number = `+a.add(number, "bigint")+
		` AND ended_at IS NULL`, a)
}

func (d *postgres) Live(number int64) dialect.Query {
	var a pgArgs
	text := d.live(a.add(number, "bigint"))
	return d.replanned(text, a)
}

func (d *postgres) live(number string) string {
	return `SELECT number FROM ` + d.Tables().Instances + ` WHERE number = ` + number + ` AND ended_at IS NULL AND beat_at + ` + pgSpan("lease") + ` > ` + pgNow
}

func (d *postgres) Heartbeats() dialect.Query {
	return d.cached(`SELECT number, `+pgMicros("beat_at")+`, lease, beat_at + `+pgSpan("lease")+` <= `+pgNow+
		` FROM `+d.Tables().Instances+` WHERE ended_at IS NULL`, pgArgs{})
}

func (d *postgres) DeclareDead(b dialect.Heartbeat) dialect.Query {
	var a pgArgs
	return d.replanned(`UPDATE `+d.Tables().Instances+` SET ended_at = `+pgClock+`, died = true WHERE number = `+a.add(b.Owner, "bigint")+
		` AND ended_at IS NULL AND (`+pgMicros("beat_at")+` = `+a.add(b.At, "bigint")+
		` OR beat_at + `+pgSpan("lease")+` <= `+pgNow+`)`, a)
}

func (d *postgres) OwnerStates(numbers []int64) dialect.Query {
	var a pgArgs
	return d.replanned(`SELECT number, ended_at IS NULL, died FROM `+d.Tables().Instances+
		` WHERE number = ANY(`+a.add(pgNumbers(numbers), "bigint[]")+`)`, a)
}

func (d *postgres) OldInstances() dialect.Query {
	return d.replanned(`SELECT number FROM `+d.Tables().Instances+` WHERE ended_at <= `+pgNow+` - interval '1 day'`, pgArgs{})
}

func (d *postgres) DeleteInstances(numbers []int64) dialect.Query {
	var a pgArgs
	return d.replanned(`DELETE FROM `+d.Tables().Instances+` WHERE number = ANY(`+a.add(pgNumbers(numbers), "bigint[]")+`)`, a)
}

func (d *postgres) OtherOwners(b storage.Box, version string, number int64) dialect.Query {
	var a pgArgs
	return d.replanned(`SELECT number FROM `+d.Tables().Instances+` WHERE ended_at IS NULL AND box = `+a.add(b.String(), "text")+
		` AND version = `+a.add(version, "text")+` AND number <> `+a.add(number, "bigint"), a)
}

func (d *postgres) LockStates(names []string) dialect.Query {
	var a pgArgs
	return d.replanned(`SELECT l.name, l.holder, `+pgMicros("held_until - "+pgNow)+` FROM `+d.Tables().Locks+` AS l JOIN `+a.names(names)+
		` ON l.name = n.name`, a)
}

func (d *postgres) Acquire(names []string, holder, ttl int64) dialect.Query {
	var a pgArgs
	number, until := a.add(holder, "bigint"), pgClock+` + `+pgSpan(a.add(ttl, "bigint"))
	return d.replanned(`INSERT INTO `+d.Tables().Locks+` AS l (`+dialect.LockColumns+`) SELECT n.name, `+number+`, `+until+
		` FROM `+a.names(names)+` WHERE EXISTS (`+d.live(number)+` FOR UPDATE)`+
		` ON CONFLICT (name) DO UPDATE SET holder = excluded.holder, held_until = excluded.held_until`+
		` WHERE l.holder = excluded.holder OR l.held_until <= `+pgClock, a)
}

func (d *postgres) Unlock(names []string, holder int64) dialect.Query {
	var a pgArgs
	return d.replanned(`DELETE FROM `+d.Tables().Locks+` AS l USING `+a.names(names)+` WHERE l.name = n.name AND l.holder = `+a.add(holder, "bigint"), a)
}

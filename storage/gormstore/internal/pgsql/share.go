package pgsql

import (
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/storage/gormstore/internal/dialect"
)

func (d *postgres) Share(owner int64, ids []storage.ID) dialect.Query {
	var a pgArgs
	return d.replanned(`UPDATE `+d.Tables().Received+` SET owner = NULL, `+pgTouch+` WHERE `+d.idIn(&a, ids)+
		` AND owner = `+a.add(owner, "bigint")+` AND expires_at IS NULL`, a)
}

func (d *postgres) Transfer(b storage.Box, from, to int64, ids []storage.ID) dialect.Query {
	var a pgArgs
	set := ` SET owner = ` + a.add(to, "bigint") + `, takeovers = 0, ` + pgTouch
	return d.replanned(`UPDATE `+d.table(b)+set+` WHERE `+d.idIn(&a, ids)+
		` AND owner = `+a.add(from, "bigint")+` AND expires_at IS NULL`, a)
}

// Backlog selects its index with ORDER BY.
func (d *postgres) Backlog(version string, q storage.BacklogQuery) dialect.Query {
	var a pgArgs
	rows := `owner IS NULL AND due_at IS NOT NULL` + dialect.DueIndexFilter + ` ORDER BY owner, group_name, subscriber, due_at, seq`
	if q.Keyed {
		rows = dialect.KeyIndexFilter + ` ORDER BY ordering_key, seq`
	}
	return d.replanned(`SELECT count(*) FROM (SELECT FROM `+d.Tables().Received+` WHERE version = `+a.add(version, "text")+
		` AND group_name = `+a.add(q.Group, "text")+` AND subscriber = `+a.add(q.Subscriber, "text")+` AND `+rows+
		` LIMIT `+a.add(q.Limit, "bigint")+`) AS r`, a)
}

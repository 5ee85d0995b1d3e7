package dialect

import (
	"math/bits"
	"strings"
	"time"

	"github.com/capbus/gocap/storage"
)

// MetadataUpsert implements Builder.MetadataUpsert for databases with ON CONFLICT.
const MetadataUpsert = ` ON CONFLICT (kind, name) DO UPDATE SET content = excluded.content, expires_at = excluded.expires_at`

// MetadataSQL makes one statement of storage.Metadata, for every dialect.
type MetadataSQL struct{ Builder }

func (m MetadataSQL) bytes(s string) string { return m.Add([]byte(s), "bytea") }

// Put inserts or replaces an entry.
func (m MetadataSQL) Put(e storage.Entry, ttl time.Duration) Query {
	values := m.bytes(e.Kind) + `, ` + m.bytes(e.Name) + `, ` + m.Add(NotNull(e.Value), "bytea")
	return m.Query(`INSERT INTO ` + m.MetadataTable() + ` (kind, name, content, expires_at) VALUES (` + values + `, ` + expiry(m.Builder, ttl) + `)` + m.MetadataUpsert())
}

// Swap replaces the value of an entry if that is old. Without old, it inserts the entry unless that exists.
func (m MetadataSQL) Swap(e storage.Entry, old []byte) Query {
	if len(old) == 0 {
		values := m.bytes(e.Kind) + `, ` + m.bytes(e.Name) + `, ` + m.Add(e.Value, "bytea")
		return m.Query(m.InsertIfAbsent(`INTO ` + m.MetadataTable() + ` (kind, name, content) VALUES (` + values + `)`))
	}
	return m.Query(`UPDATE ` + m.MetadataTable() + ` SET content = ` + m.Add(e.Value, "bytea") +
		` WHERE kind = ` + m.bytes(e.Kind) + ` AND name = ` + m.bytes(e.Name) + ` AND content = ` + m.Add(old, "bytea"))
}

// Delete deletes an entry.
func (m MetadataSQL) Delete(kind, name string) Query {
	return m.Query(`DELETE FROM ` + m.MetadataTable() + ` WHERE kind = ` + m.bytes(kind) + ` AND name = ` + m.bytes(name))
}

// List selects the name and value of unexpired entries.
func (m MetadataSQL) List(q storage.EntryQuery) Query {
	where := `kind = ` + m.bytes(q.Kind)
	if q.Before != "" {
		where += ` AND name < ` + m.bytes(q.Before)
	}
	return m.Query(`SELECT name, content FROM ` + m.MetadataTable() + ` WHERE ` + where +
		` AND (expires_at IS NULL OR expires_at > ` + m.Now() + `) ORDER BY name DESC LIMIT ` + m.Add(q.Limit, "bigint"))
}

// Find selects the unexpired entries with the given names. It repeats the last name up to a power of two, so that the
// database prepares only a few different statements.
func (m MetadataSQL) Find(kind string, names []string) Query {
	where, list := `kind = `+m.bytes(kind), make([]string, 1<<bits.Len(uint(len(names))-1))
	for i := range list {
		list[i] = m.bytes(names[min(i, len(names)-1)])
	}
	return m.Query(`SELECT name, content FROM ` + m.MetadataTable() + ` WHERE ` + where + ` AND name IN (` + strings.Join(list, `, `) +
		`) AND (expires_at IS NULL OR expires_at > ` + m.Now() + `)`)
}

// Purge deletes at most limit expired entries. The outer condition spares one that is renewed meanwhile.
func (m MetadataSQL) Purge(limit int) Query {
	expired := ` FROM ` + m.MetadataTable() + ` WHERE expires_at <= ` + m.Now()
	return m.Query(`DELETE` + expired + ` AND (kind, name) IN (SELECT kind, name` + expired + ` LIMIT ` + m.Add(limit, "bigint") + `)`)
}

// PurgeOldest deletes up to limit expired entries, in the syntax of MySQL.
func (m MetadataSQL) PurgeOldest(limit int) Query {
	return m.Query(`DELETE FROM ` + m.MetadataTable() + ` WHERE expires_at <= ` + m.Now() + ` ORDER BY expires_at LIMIT ` + m.Add(limit, "bigint"))
}

// expiry is the database's time after ttl, or NULL if that is 0.
func expiry(b Builder, ttl time.Duration) string {
	if ttl == 0 {
		return `NULL`
	}
	return b.Timestamp(b.Micros(b.Now()) + ` + ` + b.Add(ttl.Microseconds(), "bigint"))
}

package pgsql

import (
	"crypto/sha256"
	"encoding/hex"

	"github.com/capbus/gocap/storage/gormstore/internal/dialect"
)

var _ dialect.Notifier = (*postgres)(nil)

// Channel is a digest, because a channel's name has at most 63 bytes.
func (d *postgres) Channel(version string) string {
	sum := sha256.Sum256([]byte(d.Tables().Published + "\x00" + version))
	return "gocap_" + hex.EncodeToString(sum[:8])
}

// Notify does not select pg_notify, because a proxy may send a SELECT to a standby.
func (d *postgres) Notify(version string) dialect.Query {
	return d.stateless(`NOTIFY `+d.Channel(version), pgArgs{})
}

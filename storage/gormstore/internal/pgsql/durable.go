package pgsql

import (
	"strings"

	"github.com/capbus/gocap/internal/sqltx/database/durable"
	"github.com/capbus/gocap/storage/gormstore/internal/dialect"
)

var _ dialect.Synchronizer = (*postgres)(nil)

func (d *postgres) Durable() string { return durable.PostgresUnless(d.allowLoss) }

// durably returns an expression with the given value, which makes its transaction's commit wait for the disk.
func (d *postgres) durably(value string) string {
	return `CASE WHEN ` + d.Durable() + ` THEN ` + value + ` END`
}

// CheckDurability accepts fsync=off, which Risks lists. Only disposable servers have it, such as those of test
// containers, because a power failure then corrupts the whole database.
func (d *postgres) CheckDurability() error {
	if faults := *d.unsafe.Load(); len(faults) > 0 {
		return durable.Refusal(strings.Join(faults, "; "))
	}
	return nil
}

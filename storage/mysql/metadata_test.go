package mysql_test

import (
	"fmt"
	"strings"
	"testing"

	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/storage"
)

func TestPurgeOfManyEntriesLocksNoOthers(t *testing.T) {
	t.Parallel()
	testenv.Full(t)
	ctx, name := t.Context(), newDatabase(t, "")
	s, db := open(t, dsn(t, name, "innodb_lock_wait_timeout=1")), adminOf(t, dsn(t, name))
	must(t, s.Migrate(ctx))
	values := make([]string, 20_000)
	for i := range values { // every other one has expired
		values[i] = fmt.Sprintf("('reply', '%05d', %d, '')", i, int64(i)+int64(i%2)<<60)
	}
	_, err := db.ExecContext(ctx, "INSERT INTO cap_bus_metadata (kind, name, expires_at, content) VALUES "+strings.Join(values, ",")) //nolint:gosec // they are generated above
	must(t, err)
	tx, err := db.BeginTx(ctx, nil)
	must(t, err)
	defer func() { must(t, tx.Rollback()) }()
	_, err = tx.ExecContext(ctx, "UPDATE cap_bus_metadata SET content = 'x' WHERE kind = 'reply' AND name = '10001'")
	must(t, err)

	_, err = s.Purge(ctx, storage.Purge{Box: storage.Inbox, Version: "v1", Limit: 100})
	must(t, err)
	var left int
	if must(t, db.QueryRowContext(ctx, "SELECT COUNT(*) FROM cap_bus_metadata WHERE kind = 'reply'").Scan(&left)); left != len(values)/2 {
		t.Errorf("%d entries are left, want %d", left, len(values)/2)
	}
}

package gormstore

import (
	"database/sql"
	"testing"

	"github.com/capbus/gocap/internal/sqltx/keptconn"
	"github.com/capbus/gocap/internal/sqltx/txlimit"
)

func TestStoresOnOnePoolShareKeepersUntilTheLastIsClosed(t *testing.T) {
	t.Parallel()
	db := new(sql.DB)
	full := func() txlimit.Usage { return txlimit.Usage{Limit: 10, InUse: 10} }
	slots := txlimit.OfPool(txlimit.NewPool(db, full), 8)
	pool := keptconn.Pool[*sql.Conn]{Slots: func() *txlimit.Slots { return slots }}

	first := joinKeepers(db, pool)
	second := joinKeepers(db, pool)
	if second != first {
		t.Fatal("two stores on one pool have separate keepers")
	}
	if joinKeepers(new(sql.DB), pool) == first {
		t.Error("a store on another pool has the same keepers")
	}
	first.leave()
	if !second.engines.Wanted() || !second.handlers.Wanted() {
		t.Error("closing one store has closed the keepers of another")
	}
	second.leave()
	if second.engines.Wanted() || second.handlers.Wanted() {
		t.Error("the keepers are open after the last store was closed")
	}
	if later := joinKeepers(db, pool); !later.engines.Wanted() {
		t.Error("a new store has got closed keepers")
	}
}

package gormstore

import (
	"database/sql"
	"runtime"
	"sync"
	"weak"

	"github.com/capbus/gocap/internal/sqltx/keptconn"
)

// keepers keep connections for all stores on one *sql.DB. With a pair for each store, several buses would keep
// most of a small pool idle. The zero value keeps none.
type keepers struct {
	engines, handlers *keptconn.Keeper[*sql.Conn]

	stores int // the open ones that use them; guarded by sharedKeepers
}

// sharedKeepers has weak pointers, because a store on the application's pool need not be closed.
var sharedKeepers = struct { //nolint:gochecknoglobals // stores on one pool know nothing of each other
	sync.Mutex

	of map[weak.Pointer[sql.DB]]weak.Pointer[keepers]
}{of: map[weak.Pointer[sql.DB]]weak.Pointer[keepers]{}}

// joinKeepers returns the keepers of db. If no open store has them, it creates them from pool.
func joinKeepers(db *sql.DB, pool keptconn.Pool[*sql.Conn]) *keepers {
	sharedKeepers.Lock()
	defer sharedKeepers.Unlock()
	key := weak.Make(db)
	previous, known := sharedKeepers.of[key]
	if !known {
		runtime.AddCleanup(db, forgetKeepers, key)
	}
	k := previous.Value()
	if k == nil || k.stores == 0 {
		k = &keepers{engines: keptconn.New(pool)}
		pool.ForHandlers = true
		k.handlers = keptconn.New(pool)
		sharedKeepers.of[key] = weak.Make(k)
	}
	k.stores++
	return k
}

func forgetKeepers(db weak.Pointer[sql.DB]) {
	sharedKeepers.Lock()
	defer sharedKeepers.Unlock()
	delete(sharedKeepers.of, db)
}

// leave is called once by each store. The last call closes the keepers.
func (k *keepers) leave() {
	sharedKeepers.Lock()
	k.stores--
	last := k.stores <= 0
	sharedKeepers.Unlock()
	if last {
		k.engines.Close()
		k.handlers.Close()
	}
}

// Package perpool lets the stores on one connection pool share a value until the last of them is closed.
package perpool

import (
	"io"
	"runtime"
	"sync"
	"weak"
)

// Values has one V for each pool of type P. It keeps neither alive, because a store on the application's pool need
// not be closed. The zero value is ready, and safe for concurrent use.
type Values[P any, V io.Closer] struct {
	mu sync.Mutex
	of map[weak.Pointer[P]]weak.Pointer[entry[V]]
}

type entry[V io.Closer] struct {
	value V
	users int
}

// Join returns the value of a pool, and calls create if that has no user. The last user's leave closes the value.
// leave may be called repeatedly.
func (v *Values[P, V]) Join(pool *P, create func() V) (value V, leave func() error) {
	v.mu.Lock()
	defer v.mu.Unlock()
	if v.of == nil {
		v.of = map[weak.Pointer[P]]weak.Pointer[entry[V]]{}
	}
	key := weak.Make(pool)
	previous, known := v.of[key]
	if !known {
		runtime.AddCleanup(pool, v.forget, key)
	}
	e := previous.Value()
	if e == nil || e.users == 0 {
		e = &entry[V]{value: create()}
		v.of[key] = weak.Make(e)
	}
	e.users++
	return e.value, sync.OnceValue(func() error { return v.leave(e) })
}

func (v *Values[P, V]) leave(e *entry[V]) error {
	v.mu.Lock()
	e.users--
	last := e.users == 0
	v.mu.Unlock()
	if last {
		return e.value.Close()
	}
	return nil
}

func (v *Values[P, V]) forget(pool weak.Pointer[P]) {
	v.mu.Lock()
	defer v.mu.Unlock()
	delete(v.of, pool)
}

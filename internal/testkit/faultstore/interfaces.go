package faultstore

import (
	"reflect"
	"strings"
	"sync"

	"github.com/capbus/gocap/storage"
)

// Interfaces is a set of the optional interfaces of package storage.
type Interfaces uint64

// The optional interfaces. Hiding EndProber also hides EndLearner, which extends it.
const (
	Migrator Interfaces = 1 << iota
	TxLimiter
	TxExpirer
	Auditor
	OutboxChecker
	IndexAuditor
	SagaStore
	TenantMigrator
	Announcer
	EndNotifier
	EndProber
	EndLearner

	// AllOptional leaves only what every storage must implement.
	AllOptional = ofStorage | ofWriter

	ofStorage = Migrator | TxLimiter | TxExpirer | Auditor | OutboxChecker | IndexAuditor | SagaStore | TenantMigrator | Announcer
	ofWriter  = EndNotifier | EndProber | EndLearner
)

// optionalTypes returns the type of each element of AllOptional.
var optionalTypes = sync.OnceValue(func() map[Interfaces]reflect.Type { //nolint:gochecknoglobals // a constant table
	return map[Interfaces]reflect.Type{
		Migrator:       reflect.TypeFor[storage.Migrator](),
		TxLimiter:      reflect.TypeFor[storage.TxLimiter](),
		TxExpirer:      reflect.TypeFor[storage.TxExpirer](),
		Auditor:        reflect.TypeFor[storage.Auditor](),
		OutboxChecker:  reflect.TypeFor[storage.OutboxChecker](),
		IndexAuditor:   reflect.TypeFor[storage.IndexAuditor](),
		SagaStore:      reflect.TypeFor[storage.SagaStore](),
		TenantMigrator: reflect.TypeFor[storage.TenantMigrator](),
		Announcer:      reflect.TypeFor[storage.Announcer](),
		EndNotifier:    reflect.TypeFor[storage.EndNotifier](),
		EndProber:      reflect.TypeFor[storage.EndProber](),
		EndLearner:     reflect.TypeFor[storage.EndLearner](),
	}
})

// String returns the names of the interfaces, separated by "|".
func (set Interfaces) String() string {
	var names []string
	types := optionalTypes()
	for i := Migrator; i <= AllOptional; i <<= 1 {
		if set&i != 0 {
			names = append(names, types[i].Name())
		}
	}
	return strings.Join(names, "|")
}

// implemented returns the optional interfaces of a storage or writer.
func implemented(v any) Interfaces {
	return has[storage.Migrator](v, Migrator) | has[storage.TxLimiter](v, TxLimiter) | has[storage.TxExpirer](v, TxExpirer) |
		has[storage.Auditor](v, Auditor) | has[storage.OutboxChecker](v, OutboxChecker) | has[storage.IndexAuditor](v, IndexAuditor) |
		has[storage.SagaStore](v, SagaStore) | has[storage.TenantMigrator](v, TenantMigrator) | has[storage.Announcer](v, Announcer) |
		has[storage.EndNotifier](v, EndNotifier) | has[storage.EndProber](v, EndProber) | has[storage.EndLearner](v, EndLearner)
}

func has[I any](v any, i Interfaces) Interfaces {
	if _, ok := storage.As[I](v); ok {
		return i
	}
	return 0
}

// forwarded returns those interfaces of a kind that inner has and that are not hidden.
func (h *Hooks) forwarded(inner any, kind Interfaces) Interfaces {
	set := implemented(inner) & kind &^ h.Hide
	if set&EndProber == 0 {
		set &^= EndLearner
	}
	return set
}

// forwarder provides optional interfaces to storage.As.
type forwarder struct {
	all  any // has the methods of every optional interface
	want Interfaces
}

// As sets *target if its type is one of the forwarded interfaces.
func (f forwarder) As(target any) bool {
	v := reflect.ValueOf(target).Elem()
	for i, typ := range optionalTypes() {
		if typ == v.Type() && f.want&i != 0 {
			v.Set(reflect.ValueOf(f.all))
			return true
		}
	}
	return false
}

// These types have only the required methods, so that storage.As asks their forwarder.
type (
	wrappedStorage struct {
		storage.Storage
		forwarder
	}
	wrappedWriter struct {
		storage.Writer
		forwarder
	}
	wrappedTx struct {
		storage.Tx
		forwarder
	}
)

// as returns an optional interface that the wrapped value is known to have.
func as[I any](inner any) I {
	found, _ := storage.As[I](inner)
	return found
}

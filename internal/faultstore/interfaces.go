package faultstore

import (
	"fmt"
	"reflect"
	"strings"

	"github.com/capbus/gocap/storage"
)

// Interfaces is a set of the optional interfaces of package storage.
type Interfaces uint

// The optional interfaces. Hiding Operator also hides Searcher, Controller and
// SubscriberLister, and hiding EndProber also hides EndLearner, since these extend
// the hidden interface.
const (
	Migrator Interfaces = 1 << iota
	TxLimiter
	TxExpirer
	Locker
	Isolator
	BatchSettler
	Auditor
	Inspector
	InstanceLister
	Operator
	Searcher
	Controller
	SubscriberLister
	Metadata
	SagaStore
	Glancer
	Sharer
	EndNotifier
	EndProber
	EndLearner

	// AllOptional leaves only what every storage must implement.
	AllOptional = ofStorage | ofMember | ofWriter

	ofStorage = Migrator | TxLimiter | TxExpirer | Locker | Isolator | BatchSettler | Auditor | Inspector | InstanceLister | Operator | Searcher | Controller | SubscriberLister | Metadata | SagaStore
	ofMember  = Glancer | Sharer
	ofWriter  = EndNotifier | EndProber | EndLearner
)

// optionalTypes returns the type of each element of AllOptional.
func optionalTypes() map[Interfaces]reflect.Type {
	return map[Interfaces]reflect.Type{
		Migrator:         reflect.TypeFor[storage.Migrator](),
		TxLimiter:        reflect.TypeFor[storage.TxLimiter](),
		TxExpirer:        reflect.TypeFor[storage.TxExpirer](),
		Locker:           reflect.TypeFor[storage.Locker](),
		Isolator:         reflect.TypeFor[storage.Isolator](),
		BatchSettler:     reflect.TypeFor[storage.BatchSettler](),
		Auditor:          reflect.TypeFor[storage.Auditor](),
		Inspector:        reflect.TypeFor[storage.Inspector](),
		InstanceLister:   reflect.TypeFor[storage.InstanceLister](),
		Operator:         reflect.TypeFor[storage.Operator](),
		Searcher:         reflect.TypeFor[storage.Searcher](),
		Controller:       reflect.TypeFor[storage.Controller](),
		SubscriberLister: reflect.TypeFor[storage.SubscriberLister](),
		Metadata:         reflect.TypeFor[storage.Metadata](),
		SagaStore:        reflect.TypeFor[storage.SagaStore](),
		Glancer:          reflect.TypeFor[storage.Glancer](),
		Sharer:           reflect.TypeFor[storage.Sharer](),
		EndNotifier:      reflect.TypeFor[storage.EndNotifier](),
		EndProber:        reflect.TypeFor[storage.EndProber](),
		EndLearner:       reflect.TypeFor[storage.EndLearner](),
	}
}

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

// implemented returns the optional interfaces of a storage, member or writer.
func implemented(v any) Interfaces {
	return has[storage.Migrator](v, Migrator) | has[storage.TxLimiter](v, TxLimiter) | has[storage.Locker](v, Locker) |
		has[storage.Isolator](v, Isolator) | has[storage.BatchSettler](v, BatchSettler) | has[storage.Auditor](v, Auditor) |
		has[storage.Inspector](v, Inspector) | has[storage.InstanceLister](v, InstanceLister) | has[storage.Operator](v, Operator) |
		has[storage.Searcher](v, Searcher) | has[storage.SubscriberLister](v, SubscriberLister) | has[storage.Metadata](v, Metadata) |
		has[storage.SagaStore](v, SagaStore) | has[storage.Glancer](v, Glancer) | has[storage.Sharer](v, Sharer) |
		has[storage.TxExpirer](v, TxExpirer) | has[storage.Controller](v, Controller) |
		has[storage.EndNotifier](v, EndNotifier) | has[storage.EndProber](v, EndProber) | has[storage.EndLearner](v, EndLearner)
}

func has[I any](v any, i Interfaces) Interfaces {
	if _, ok := v.(I); ok {
		return i
	}
	return 0
}

// forwarded returns those interfaces of a kind that inner has and that are not hidden.
func (h *Hooks) forwarded(inner any, kind Interfaces) Interfaces {
	set := implemented(inner) & kind &^ h.Hide
	if set&Operator == 0 {
		set &^= Searcher | Controller | SubscriberLister
	}
	if set&EndProber == 0 {
		set &^= EndLearner
	}
	return set
}

// pick returns the candidate that implements exactly the wanted interfaces. Go cannot
// build a method set at run time, so each combination needs a type.
func pick[T any](want Interfaces, candidates ...T) T {
	for _, c := range candidates {
		if implemented(c) == want {
			return c
		}
	}
	panic(fmt.Sprintf("faultstore: no type implements exactly %v; add one to interfaces.go", want))
}

// common is what every shipped storage implements, apart from Operator and its extensions.
type common interface {
	storage.Storage
	storage.Locker
	storage.Isolator
	storage.BatchSettler
	storage.Inspector
	storage.InstanceLister
	storage.Metadata
	storage.SagaStore
}

// shipped is what every shipped storage implements.
type shipped interface {
	common
	storage.Operator
	storage.Searcher
	storage.Controller
}

// expose has types for few of the hundreds of combinations: the shipped storages, and what
// tests add to them or hide.
func (s *store) expose(want Interfaces) storage.Storage {
	return pick[storage.Storage](want,
		&struct{ storage.Storage }{s},
		&struct{ common }{s},
		&struct{ shipped }{s},
		&struct {
			shipped
			storage.Migrator
		}{s, s},
		&struct {
			shipped
			storage.TxLimiter
		}{s, s},
		&struct {
			shipped
			storage.SubscriberLister
		}{s, s},
		&struct {
			shipped
			storage.Migrator
			storage.TxLimiter
			storage.SubscriberLister
			storage.Auditor
		}{s, s, s, s, s},
		&struct {
			shipped
			storage.Migrator
			storage.TxExpirer
			storage.SubscriberLister
			storage.Auditor
		}{s, s, s, s, s},
		s,
	)
}

func (m *member) expose(want Interfaces) storage.Member {
	return pick[storage.Member](want,
		&struct{ storage.Member }{m},
		&struct {
			storage.Member
			storage.Glancer
		}{m, m},
		&struct {
			storage.Member
			storage.Sharer
		}{m, m},
		&struct {
			storage.Member
			storage.Glancer
			storage.Sharer
		}{m, m, m},
	)
}

func (w *writer) expose(want Interfaces) storage.Writer {
	return pick[storage.Writer](want,
		&struct{ storage.Writer }{w},
		&struct {
			storage.Writer
			storage.EndNotifier
		}{w, w},
		&struct {
			storage.Writer
			storage.EndProber
		}{w, w},
		&struct {
			storage.Writer
			storage.EndProber
			storage.EndLearner
		}{w, w, w},
		w,
	)
}

func (t *transaction) expose(want Interfaces) storage.Tx {
	return pick[storage.Tx](want,
		&struct{ storage.Tx }{t},
		&struct {
			storage.Tx
			storage.EndNotifier
		}{t, t},
		&struct {
			storage.Tx
			storage.EndProber
		}{t, t},
		&struct {
			storage.Tx
			storage.EndProber
			storage.EndLearner
		}{t, t, t},
		t,
	)
}

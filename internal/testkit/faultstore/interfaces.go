package faultstore

import (
	"reflect"
	"strings"
	"sync"

	"github.com/capbus/gocap/storage"
)

// Interfaces is a set of the optional interfaces of package storage.
type Interfaces uint64

// The optional interfaces. Hiding Operator also hides Searcher, Controller, Replayer, Editor and
// SubscriberLister, hiding Sharer also hides TenantPoller, and hiding EndProber also hides
// EndLearner, since these extend the hidden interface.
const (
	Migrator Interfaces = 1 << iota
	TxLimiter
	TxExpirer
	Locker
	Isolator
	BatchSettler
	Auditor
	Inspector
	SubscriptionInspector
	InstanceLister
	Operator
	Searcher
	Controller
	Replayer
	Editor
	OutboxChecker
	IndexAuditor
	SubscriberLister
	Metadata
	EntryFinder
	ReceivedFinder
	HeadFinder
	SagaStore
	ScheduleStore
	Advancer
	TimerFinder
	Canceler
	Compactor
	Glancer
	Sharer
	TenantPoller
	TenantMigrator
	TenantSearcher
	EndNotifier
	EndProber
	EndLearner

	// AllOptional leaves only what every storage must implement.
	AllOptional = ofStorage | ofMember | ofWriter

	ofStorage = SubscriptionInspector | Editor | OutboxChecker | IndexAuditor | EntryFinder | ReceivedFinder | ScheduleStore | Advancer | TimerFinder | Compactor | TenantMigrator | TenantSearcher |
		Migrator | TxLimiter | TxExpirer | Locker | Isolator | BatchSettler | Auditor | Inspector | InstanceLister | Operator | Searcher | Controller | Replayer | SubscriberLister | Metadata | SagaStore | Canceler | HeadFinder
	ofMember = Glancer | Sharer | TenantPoller
	ofWriter = EndNotifier | EndProber | EndLearner
)

// optionalTypes returns the type of each element of AllOptional.
var optionalTypes = sync.OnceValue(func() map[Interfaces]reflect.Type { //nolint:gochecknoglobals // a constant table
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
		Replayer:         reflect.TypeFor[storage.Replayer](),
		Editor:           reflect.TypeFor[storage.Editor](),
		OutboxChecker:    reflect.TypeFor[storage.OutboxChecker](),
		IndexAuditor:     reflect.TypeFor[storage.IndexAuditor](),
		SubscriberLister: reflect.TypeFor[storage.SubscriberLister](),
		Metadata:         reflect.TypeFor[storage.Metadata](),
		EntryFinder:      reflect.TypeFor[storage.EntryFinder](),
		HeadFinder:       reflect.TypeFor[storage.HeadFinder](),
		ReceivedFinder:   reflect.TypeFor[storage.ReceivedFinder](),
		SagaStore:        reflect.TypeFor[storage.SagaStore](),
		ScheduleStore:    reflect.TypeFor[storage.ScheduleStore](),
		Advancer:         reflect.TypeFor[storage.Advancer](),
		TimerFinder:      reflect.TypeFor[storage.TimerFinder](),
		Canceler:         reflect.TypeFor[storage.Canceler](),
		Compactor:        reflect.TypeFor[storage.Compactor](),
		Glancer:          reflect.TypeFor[storage.Glancer](),
		Sharer:           reflect.TypeFor[storage.Sharer](),
		TenantMigrator:   reflect.TypeFor[storage.TenantMigrator](),
		TenantSearcher:   reflect.TypeFor[storage.TenantSearcher](),
		TenantPoller:     reflect.TypeFor[storage.TenantPoller](),
		EndNotifier:      reflect.TypeFor[storage.EndNotifier](),
		EndProber:        reflect.TypeFor[storage.EndProber](),
		EndLearner:       reflect.TypeFor[storage.EndLearner](),

		SubscriptionInspector: reflect.TypeFor[storage.SubscriptionInspector](),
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

// implemented returns the optional interfaces of a storage, member or writer.
func implemented(v any) Interfaces {
	return has[storage.Migrator](v, Migrator) | has[storage.TxLimiter](v, TxLimiter) | has[storage.Locker](v, Locker) |
		has[storage.Isolator](v, Isolator) | has[storage.BatchSettler](v, BatchSettler) | has[storage.Auditor](v, Auditor) |
		has[storage.Inspector](v, Inspector) | has[storage.InstanceLister](v, InstanceLister) | has[storage.Operator](v, Operator) |
		has[storage.Searcher](v, Searcher) | has[storage.SubscriberLister](v, SubscriberLister) | has[storage.Metadata](v, Metadata) |
		has[storage.EntryFinder](v, EntryFinder) | has[storage.SagaStore](v, SagaStore) | has[storage.Glancer](v, Glancer) | has[storage.Sharer](v, Sharer) |
		has[storage.TenantPoller](v, TenantPoller) | has[storage.TenantMigrator](v, TenantMigrator) | has[storage.TenantSearcher](v, TenantSearcher) |
		has[storage.TxExpirer](v, TxExpirer) | has[storage.Controller](v, Controller) | has[storage.Replayer](v, Replayer) | has[storage.Canceler](v, Canceler) |
		has[storage.ScheduleStore](v, ScheduleStore) | has[storage.Advancer](v, Advancer) | has[storage.TimerFinder](v, TimerFinder) | has[storage.ReceivedFinder](v, ReceivedFinder) |
		has[storage.Editor](v, Editor) | has[storage.OutboxChecker](v, OutboxChecker) | has[storage.IndexAuditor](v, IndexAuditor) |
		has[storage.SubscriptionInspector](v, SubscriptionInspector) | has[storage.HeadFinder](v, HeadFinder) |
		has[storage.Compactor](v, Compactor) | has[storage.EndNotifier](v, EndNotifier) | has[storage.EndProber](v, EndProber) | has[storage.EndLearner](v, EndLearner)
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
	if set&Operator == 0 {
		set &^= Searcher | Controller | Replayer | Editor | SubscriberLister
	}
	if set&Sharer == 0 {
		set &^= TenantPoller
	}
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
	wrappedMember struct {
		storage.Member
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

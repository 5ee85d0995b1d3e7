package cap

import (
	"context"
	"fmt"
	"log/slog"
	"reflect"

	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/transport"
)

// parkedLister is the method of transport.Parking that shows messages to operators.
type parkedLister interface {
	ListParked(ctx context.Context, group string, limit int) ([]transport.ParkedMessage, int, error)
}

// checkParking refuses a transport with only a part of transport.Parking. transport.As would pass over
// such a wrapper, so operators would see the messages without its changes.
func checkParking(t transport.Transport) error {
	lister, found := transport.As[parkedLister](t)
	if _, complete := lister.(transport.Parking); found && !complete {
		return fmt.Errorf("cap: Options.Transport: %T has ListParked, but not all methods of transport.Parking; "+
			"give it RetryParked, CountParked and RetryAllParked too", lister)
	}
	return nil
}

// hidesOptionalInterfaces reports whether the chain of Unwrap ends in a wrapper that does not pass on
// storage.SagaStore. That stands for the optional interfaces, because every built-in storage has it.
func hidesOptionalInterfaces(s storage.Storage) bool {
	if _, ok := storage.As[storage.SagaStore](s); ok {
		return false
	}
	if wrapper, ok := s.(interface{ Unwrap() storage.Storage }); ok {
		return hidesOptionalInterfaces(wrapper.Unwrap())
	}
	value := reflect.Indirect(reflect.ValueOf(s))
	if value.Kind() != reflect.Struct {
		return false
	}
	for _, field := range reflect.VisibleFields(value.Type()) {
		if field.Anonymous && field.Type == reflect.TypeFor[storage.Storage]() {
			return true
		}
	}
	return false
}

// adviseOnWrappers warns of features that are lost because a wrapper hides an optional interface.
func (b *Bus) adviseOnWrappers() {
	o := b.opts
	if hidesOptionalInterfaces(o.Storage) {
		b.advice.Warn("the storage's wrapper hides its optional interfaces, such as migrations, sagas and the limit on transactions; "+
			"give it an Unwrap method (see storage.As)", slog.String("type", fmt.Sprintf("%T", o.Storage)))
	}
	if _, direct := o.Transport.(transport.Versioned); !direct {
		if v, ok := transport.As[transport.Versioned](o.Transport); ok && v.ForVersion(o.Version).Traits().Destination != b.traits().Destination {
			b.advice.Warn("the transport's wrapper hides ForVersion, so Options.Version does not select the destination; implement transport.Versioned",
				slog.String("type", fmt.Sprintf("%T", o.Transport)))
		}
	}
}

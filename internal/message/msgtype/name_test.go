package msgtype_test

import (
	"encoding/json"
	"reflect"
	"testing"

	"github.com/capbus/gocap/internal/message/msgtype"
)

type (
	optional[T any] struct{ Value *T }
	// Value has the name that reflection gives json.RawMessage.
	Value []byte
)

func TestNamesDoNotDependOnTheVersionOfGo(t *testing.T) {
	t.Parallel()
	for typ, want := range map[reflect.Type]string{
		nil:                                          "",
		reflect.TypeFor[[]int]():                     "",
		reflect.TypeFor[Value]():                     "Value",
		reflect.TypeFor[json.RawMessage]():           "RawMessage",
		reflect.TypeFor[**json.RawMessage]():         "RawMessage",
		reflect.TypeFor[optional[json.RawMessage]](): "optional",
	} {
		if got := msgtype.Name(typ); got != want {
			t.Errorf("%v is named %q, want %q", typ, got, want)
		}
	}
	if got := msgtype.FullName(reflect.TypeFor[optional[json.RawMessage]]()); got != "msgtype_test.optional[encoding/json.RawMessage]" {
		t.Errorf("the full name is %q", got)
	}
}

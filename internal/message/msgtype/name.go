package msgtype

import (
	"encoding/json"
	"reflect"
	"strings"

	"github.com/capbus/gocap/internal/message/jsonbody"
)

// Name returns the name of a type in headers and contract files. It has no pointers, package or type
// arguments. It is sent and stored, so it must not depend on the version of Go.
func Name(t reflect.Type) string {
	switch t = jsonbody.Indirect(t); t {
	case nil:
		return ""
	case reflect.TypeFor[json.RawMessage](): // an alias, which reflection does not see
		return "RawMessage"
	}
	name, _, _ := strings.Cut(t.Name(), "[")
	return name
}

// FullName returns the name of a type with its package and type arguments. Like Name, it keeps the name of json.RawMessage.
func FullName(t reflect.Type) string {
	return strings.ReplaceAll(t.String(), "encoding/json/jsontext.Value", "encoding/json.RawMessage")
}

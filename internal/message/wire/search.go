package wire

import (
	"encoding/json"
)

// KeyHeader returns the bytes that encoded headers contain if they have this key.
func KeyHeader(key string) []byte { return member("cap-key", key) }

// AnyKeyHeader is what encoded headers contain if they have an ordering key.
const AnyKeyHeader = `"cap-key":`

// CorrelationHeader returns the bytes that encoded headers contain if they have this
// correlation id.
func CorrelationHeader(id string) []byte { return member("cap-corr-id", id) }

// ExactHeader returns the bytes that encoded headers contain if this header is their first, or a later one.
// Neither matches a name that only ends with a quote and this name.
func ExactHeader(name, value string) (first, later []byte) {
	m := string(member(name, value))
	return []byte("{" + m), []byte("," + m)
}

// Value returns the bytes that encoded headers contain if any of them has this value.
func Value(value string) []byte { return member("", value)[len(`""`):] }

// member cannot occur inside a value, where quotes are escaped.
func member(name, value string) []byte {
	object, _ := json.Marshal(map[string]string{name: value}) // it cannot fail, and equals EncodeHeaders without headerBinary
	return object[1 : len(object)-1]
}

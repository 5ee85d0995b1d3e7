package envelope

import (
	"bytes"
	"encoding/base64"
	"encoding/json"
)

// ToJSON returns an envelope as a JSON string in base64. That begins with a slash, which is escaped
// here but by no encoder of Go, so the application's own strings cannot be mistaken for it.
func ToJSON(body []byte) json.RawMessage {
	return append(base64.StdEncoding.AppendEncode([]byte(`"\`), body), '"')
}

// FromJSON reverses ToJSON. It returns false for any other value.
func FromJSON(value json.RawMessage) (body []byte, ok bool) {
	ok = bytes.HasPrefix(value, []byte(`"\/`)) && json.Unmarshal(value, &body) == nil && Is(body)
	return body, ok
}

// InSaga reports whether the data or any result of a saga is encrypted.
func InSaga(data json.RawMessage, results map[string]json.RawMessage) bool {
	found := KeyID(data) != ""
	for _, result := range results {
		found = found || KeyID(result) != ""
	}
	return found
}

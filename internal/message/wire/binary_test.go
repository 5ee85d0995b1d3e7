package wire_test

import (
	"encoding/json"
	"maps"
	"testing"

	"github.com/capbus/gocap/internal/message/wire"
)

func FuzzValueKeepsItsBytes(f *testing.F) {
	f.Add("\x01\xff\xfe\x80", `{"other":"Zm9yZ2Vk"}`)
	f.Add("text\x00", "\xff")
	f.Fuzz(func(t *testing.T, value, forged string) {
		want := map[string]string{"h": value, "other": "text"}
		sent := maps.Clone(want)
		sent["gocap-binary"] = forged
		for _, headers := range []map[string]string{want, sent} {
			encoded := wire.EncodeHeaders(headers)
			got, err := wire.DecodeHeaders(encoded)
			if got["gocap-binary"] == forged { // a plain text is no JSON object, and stays as it is
				delete(got, "gocap-binary")
			}
			if err != nil || !maps.Equal(got, want) || !json.Valid(encoded) {
				t.Errorf("%q is stored as %s, and read as %q, %v", headers, encoded, got, err)
			}
		}
	})
}

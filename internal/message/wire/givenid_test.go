package wire_test

import (
	"encoding/json"
	"maps"
	"testing"

	"github.com/capbus/gocap/internal/message/wire"
)

func TestMarkOfAGivenIDChangesNoHeader(t *testing.T) {
	t.Parallel()
	for _, headers := range []map[string]string{{"a": "b"}, {"a": "ends with a line\n"}} {
		if wire.HasGivenID(wire.EncodeHeaders(headers)) {
			t.Errorf("%q has the mark by itself", headers)
		}
		marked := wire.WithGivenID(wire.EncodeHeaders(headers))
		decoded, err := wire.DecodeHeaders(marked)
		if !wire.HasGivenID(marked) || err != nil || !maps.Equal(decoded, headers) || !json.Valid(marked) {
			t.Errorf("%q is read as %q, %v", marked, decoded, err)
		}
	}
}

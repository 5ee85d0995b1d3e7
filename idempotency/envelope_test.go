package idempotency_test

import (
	"bytes"
	"compress/gzip"
	"errors"
	"strconv"
	"testing"

	"github.com/capbus/gocap/idempotency"
	"github.com/capbus/gocap/transport"
)

// A key from the envelope would be the same for all events, and all but the first would be skipped.
func TestJSONKeyReadsWhatAHandlerGets(t *testing.T) {
	t.Parallel()
	const event = `{"specversion":"1.0","id":"event","source":"/shop","type":"paid","data":{"number":7}}`
	var zipped bytes.Buffer
	w := gzip.NewWriter(&zipped)
	if _, err := w.Write([]byte(event)); errors.Join(err, w.Close()) != nil {
		t.Fatal("gzip failed")
	}
	key := idempotency.JSONKey(func(p struct{ Number int }) string { return strconv.Itoa(p.Number) })
	for _, body := range [][]byte{[]byte(event), zipped.Bytes()} {
		if got, err := key(t.Context(), &transport.Message{Body: body}); got != "7" || err != nil {
			t.Errorf("%q: got %q, %v", body, got, err)
		}
	}
}

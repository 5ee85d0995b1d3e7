package recordheader

import (
	"maps"
	"reflect"
	"testing"

	"github.com/capbus/gocap/internal/message/wire"
)

func FuzzKeySurvivesMappingAndStorage(f *testing.F) {
	for _, key := range []string{"", "k", "null", "\xff\x00", "ff00"} {
		f.Add(key, false, key, "mapped")
		f.Add(key, false, "ff00", key)
		f.Add(key, true, key, "mapped")
	}
	f.Fuzz(func(t *testing.T, text string, null bool, orderingKey, mappedKey string) {
		key := []byte(text)
		if null {
			key = nil
		}
		arrived := map[string]string{headerID: "1", headerKey: orderingKey}
		Set(arrived, KafkaPosition, "t 0 0 0")
		SetKey(arrived, key)
		mapped := maps.Clone(arrived)
		mapped[headerID] = "another id"
		mapped[headerKey] = mappedKey
		Rebind(arrived, mapped)
		for _, headers := range []map[string]string{arrived, mapped} {
			stored, err := wire.DecodeHeaders(wire.EncodeHeaders(headers))
			if got := Key(stored); err != nil || !reflect.DeepEqual(got, key) {
				t.Errorf("%q has the key %#v, want %#v: %v", headers, got, key, err)
			}
		}
	})
}

func TestHeadersApplyOnlyToTheirMessage(t *testing.T) {
	t.Parallel()
	headers := map[string]string{headerID: "12"}
	MarkTombstone(headers)
	SetKey(headers, []byte{0})
	if !IsTombstone(headers, nil) || IsTombstone(headers, []byte("edited")) {
		t.Error("only the message without a body should be a tombstone")
	}
	headers[headerID] = "1"
	if IsTombstone(headers, nil) || Key(headers) != nil {
		t.Errorf("copied headers apply: %q", headers)
	}
}

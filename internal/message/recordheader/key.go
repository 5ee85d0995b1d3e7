package recordheader

import (
	"bytes"
	"encoding/hex"
	"unicode/utf8"
)

const nullKey = "null"

func isText(key []byte) bool { return utf8.Valid(key) && bytes.IndexByte(key, 0) < 0 }

// KeyText returns the ordering key for the key of a record.
func KeyText(key []byte) string {
	if isText(key) {
		return string(key)
	}
	return hex.EncodeToString(key)
}

// SetKey records the key of a record, unless it equals the ordering key. Nil and empty keys differ.
func SetKey(headers map[string]string, key []byte) {
	switch text := headers[headerKey]; {
	case key == nil && text == "", text != "" && text == string(key) && isText(key):
		delete(headers, recordKey)
	case key == nil:
		Set(headers, recordKey, nullKey)
	default:
		Set(headers, recordKey, hex.EncodeToString(key))
	}
}

// Key returns the key of a message's record, or nil if it has none.
func Key(headers map[string]string) []byte {
	if value, own := Get(headers, recordKey); own {
		if value == nullKey {
			return nil
		}
		if key, err := hex.DecodeString(value); err == nil {
			return key
		}
	}
	if text := headers[headerKey]; text != "" {
		return []byte(text)
	}
	return nil
}

package setting

import (
	"bytes"
	"encoding/binary"
	"fmt"
	"reflect"
	"regexp"
	"strings"
	"unicode/utf16"
)

// ByteOrderMark is what some editors put at the start of a file.
const ByteOrderMark = "\uFEFF"

// Text returns a file as UTF-8 without a byte order mark, and with LF line ends.
func Text(data []byte) string {
	return strings.NewReplacer("\r\n", "\n", "\r", "\n").Replace(toUTF8(data))
}

// toUTF8 also reads UTF-16, which Windows PowerShell writes.
func toUTF8(data []byte) string {
	var order binary.ByteOrder
	switch {
	case bytes.HasPrefix(data, []byte{0xFF, 0xFE}):
		order = binary.LittleEndian
	case bytes.HasPrefix(data, []byte{0xFE, 0xFF}):
		order = binary.BigEndian
	default:
		return strings.TrimPrefix(string(data), ByteOrderMark)
	}
	var units []uint16
	for data = data[2:]; len(data) >= 2; data = data[2:] {
		units = append(units, order.Uint16(data))
	}
	return string(utf16.Decode(units))
}

// variable matches a line of a .env file. A quoted value may span several.
var variable = regexp.MustCompile(`(?m)^[ \t]*(?:export[ \t]+)?([\w.-]+)[ \t]*[=:]([ \t]*"[^"]*"|[ \t]*'[^']*'|.*?)(?:[ \t]+#.*)?[ \t]*$`)

// Variables returns the variables of a .env file in the form of os.Environ.
func Variables(text string) (pairs []string) {
	for _, m := range variable.FindAllStringSubmatch(text, -1) {
		pairs = append(pairs, m[1]+"="+m[2])
	}
	return pairs
}

// Section converts a decoded mapping, whose type depends on the library.
func Section(value any) (map[string]any, bool) {
	v := reflect.ValueOf(value)
	if v.Kind() != reflect.Map {
		return nil, false
	}
	section := make(map[string]any, v.Len())
	for key, item := range v.Seq2() {
		section[fmt.Sprint(key.Interface())] = item.Interface()
	}
	return section, true
}

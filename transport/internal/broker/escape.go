package broker

import (
	"fmt"
	"strings"
)

const hexDigits = "0123456789ABCDEF"

// Escape writes each byte that is not allowed as the marker and two hexadecimal digits.
// Other text changes only where it looks like such an escape.
func Escape(s, marker string, allowed func(byte) bool) string {
	var out []byte
	copied := 0
	for i := range len(s) {
		if _, ambiguous := escaped(s[i:], marker); ambiguous || !allowed(s[i]) {
			out = fmt.Appendf(out, "%s%s%02X", s[copied:i], marker, s[i])
			copied = i + 1
		}
	}
	return string(out) + s[copied:]
}

// Unescape reverses Escape.
func Unescape(s, marker string) string {
	if !strings.Contains(s, marker) {
		return s
	}
	var out []byte
	for s != "" {
		if b, ok := escaped(s, marker); ok {
			out = append(out, b)
			s = s[len(marker)+2:]
		} else {
			out = append(out, s[0])
			s = s[1:]
		}
	}
	return string(out)
}

// escaped decodes the escape at the start of s, if there is one.
func escaped(s, marker string) (byte, bool) {
	digits, ok := strings.CutPrefix(s, marker)
	if !ok || len(digits) < 2 {
		return 0, false
	}
	high, low := strings.IndexByte(hexDigits, digits[0]), strings.IndexByte(hexDigits, digits[1])
	return byte((high<<4 | low) & 0xff), high >= 0 && low >= 0
}

// IsWordByte reports whether b is an ASCII letter, a digit, a hyphen or an underscore.
func IsWordByte(b byte) bool {
	return 'a' <= b && b <= 'z' || 'A' <= b && b <= 'Z' || '0' <= b && b <= '9' || b == '-' || b == '_'
}

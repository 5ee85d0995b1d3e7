package storage

import (
	"strings"
	"unicode/utf8"
)

// MaxErrorBytes is the longest error text that is stored.
const MaxErrorBytes = 4096

// CleanError returns s as valid UTF-8 without NUL, truncated to MaxErrorBytes at a
// rune boundary, so that every database accepts it.
func CleanError(s string) string {
	s = strings.ReplaceAll(strings.ToValidUTF8(s, "\uFFFD"), "\x00", "\uFFFD")
	if len(s) <= MaxErrorBytes {
		return s
	}
	cut := MaxErrorBytes
	for !utf8.RuneStart(s[cut]) {
		cut--
	}
	return s[:cut]
}

// joinOr lists words as a sentence does: "a, b or c".
func joinOr(s []string) string {
	if len(s) < 2 {
		return strings.Join(s, "")
	}
	return strings.Join(s[:len(s)-1], ", ") + " or " + s[len(s)-1]
}

package storage

import (
	"strings"

	"github.com/capbus/gocap/internal/message/lasterror"
)

// MaxErrorBytes is the longest error text that is stored.
const MaxErrorBytes = lasterror.MaxBytes

// CleanError returns s as valid UTF-8 without NUL, truncated to MaxErrorBytes at a
// rune boundary, so that every database accepts it.
func CleanError(s string) string { return lasterror.Clean(s) }

// joinOr lists words as a sentence does: "a, b or c".
func joinOr(s []string) string {
	if len(s) < 2 {
		return strings.Join(s, "")
	}
	return strings.Join(s[:len(s)-1], ", ") + " or " + s[len(s)-1]
}

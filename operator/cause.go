package operator

import (
	"cmp"
	"slices"
	"strings"

	"github.com/capbus/gocap/operator/internal/randomid"
)

// Cause reduces an error text to what similar failures share: the start of its first
// line, with numbers, ids and addresses replaced by "*". Status codes are kept. The
// result is never empty.
func Cause(errorText string) string { return mask(errorText, func(string) bool { return false }) }

// GeneralCause is Cause, but also replaces random ids that happen to have no digit, such as
// "cus_aDtvligKiIPHWx". Names such as "fk_OrderItems" are kept. Failures are grouped by it.
func GeneralCause(errorText string) string { return mask(errorText, randomid.In) }

// hasCause never generalizes the wanted cause, because a stored filter for one id would then delete
// the messages of all ids.
func hasCause(errorText, cause string) bool {
	return Cause(errorText) == cause || GeneralCause(errorText) == cause
}

func mask(errorText string, isID func(word string) bool) string {
	const maxCause = 300
	rest, _, _ := strings.Cut(strings.TrimSpace(errorText), "\n")
	var out strings.Builder
	previous := ""
	for rest != "" && out.Len() < maxCause {
		n := strings.IndexFunc(rest, func(r rune) bool { return !inWord(r) })
		if n < 0 {
			n = len(rest)
		}
		word := rest[:max(n, 1)]
		rest = rest[len(word):]
		switch {
		case word[0] < ' ':
			out.WriteByte(' ')
		case strings.ContainsAny(word, "0123456789@") && (len(word) > 5 || !precedesCode(previous)), isID(word):
			out.WriteByte('*')
		default:
			out.WriteString(word)
		}
		if n > 0 {
			previous = word
		}
	}
	cause := strings.ToValidUTF8(out.String()[:min(out.Len(), maxCause)], "")
	return cmp.Or(strings.TrimSpace(cause), "(no error text)")
}

func inWord(r rune) bool {
	return 'a' <= r && r <= 'z' || 'A' <= r && r <= 'Z' || '0' <= r && r <= '9' || strings.ContainsRune("-_.@+", r)
}

func precedesCode(word string) bool {
	return slices.Contains([]string{"status", "code", "http", "smtp", "sqlstate", "error"}, strings.ToLower(word))
}

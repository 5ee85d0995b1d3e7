package operator

import (
	"cmp"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"unicode"
	"unicode/utf8"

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
		case strings.ContainsAny(word, "0123456789@") && !isCode(previous, word, rest), isID(word):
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

// isCode reports whether a word with a digit is a status code, as opposed to an id or an amount.
func isCode(previous, word, rest string) bool {
	previous = strings.ToLower(previous)
	if slices.Contains([]string{"status", "code", "http", "smtp", "sqlstate", "error"}, previous) {
		return len(word) <= 5
	}
	code, _ := strconv.Atoi(strings.TrimSuffix(word, "."))
	phrase := http.StatusText(code)
	if code < http.StatusMultipleChoices || phrase == "" {
		return false
	}
	announcers := []string{"answered", "responded", "replied", "returned", "response", "got", "received", "with", "statuscode", "status_code", "http_status"}
	return strings.HasPrefix(rest, " "+phrase) || slices.Contains(announcers, previous) && !beginsWithUnit(rest)
}

// beginsWithUnit reports whether the text after a number makes that an amount, as in "returned 500 rows".
func beginsWithUnit(rest string) bool {
	word, _, _ := strings.Cut(strings.TrimPrefix(rest, " "), " ")
	first, _ := utf8.DecodeRuneInString(word)
	return unicode.IsLetter(first) && !slices.Contains([]string{"for", "from", "on", "to", "at", "in", "after", "while", "when", "and"}, word)
}

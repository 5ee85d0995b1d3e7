package metadata

import (
	"strings"

	"github.com/capbus/gocap/storage"
)

// rejectedMark ends the stored error text of a rejected message. It is a stored format. It consists of white space, so
// that it changes neither the cause of a failure nor what a search by error text selects, in any release.
const rejectedMark = "\t\n\t\n"

// MarkRejected returns the error text that is stored for a rejection. It shortens the text so that the mark fits.
func MarkRejected(text string) string {
	text = storage.CleanError(text)
	fitting := text[:min(len(text), storage.MaxErrorBytes-len(rejectedMark))]
	return strings.ToValidUTF8(fitting, "") + rejectedMark
}

// MarkNotRejected returns the error text that is stored for any other failure. It keeps a text that
// happens to end like the mark from being taken for a rejection.
func MarkNotRejected(text string) string {
	if clean := storage.CleanError(text); IsRejected(clean) {
		return strings.TrimRight(clean, "\t\n")
	}
	return text
}

// IsRejected reports whether a stored error text is that of a rejection.
func IsRejected(stored string) bool { return strings.HasSuffix(stored, rejectedMark) }

// ErrorText returns a stored error text without its mark.
func ErrorText(stored string) string { return strings.TrimSuffix(stored, rejectedMark) }

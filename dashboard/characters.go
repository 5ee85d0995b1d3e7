package dashboard

import (
	"bytes"
	"fmt"
	"unicode"
	"unicode/utf8"
)

// maxStackedMarks is how many combining marks one letter may carry. More reach into other lines.
const maxStackedMarks = 6

// escapeDisruptive writes direction controls and excess combining marks as escapes, so that a
// message cannot reorder or cover a page. Attributes and text areas keep them, because forms send those back.
func escapeDisruptive(page []byte) []byte {
	shown := make([]byte, 0, len(page))
	inTag := false
	marks := 0
	inTextArea := false
	for len(page) > 0 {
		r, size := utf8.DecodeRune(page)
		if r == '<' || r == '>' { // the templates escape both in values
			inTag = r == '<'
		}
		if r == '<' {
			inTextArea = bytes.HasPrefix(page, []byte("<textarea"))
		}
		isMark := size > 1 && unicode.In(r, unicode.Mn, unicode.Me)
		if isMark {
			marks++
		} else if size == 1 || !unicode.Is(unicode.Cf, r) { // invisible characters do not end a stack
			marks = 0
		}
		if size > 1 && !inTag && !inTextArea && (unicode.Is(unicode.Bidi_Control, r) || isMark && marks > maxStackedMarks) {
			shown = fmt.Appendf(shown, `\u%04x`, r)
		} else {
			shown = append(shown, page[:size]...)
		}
		page = page[size:]
	}
	return shown
}

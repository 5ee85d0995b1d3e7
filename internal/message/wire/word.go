package wire

import (
	"bytes"
	"slices"
)

// LetterEscapes returns how the JSON, URL and HTML escapes of an ASCII letter or digit begin.
func LetterEscapes() []string { return []string{`\u00`, "%", "&#"} }

// MayHaveWord reports whether a body contains a word of lower-case ASCII letters and digits in any
// case, or an escape that may hide a part of it.
func MayHaveWord(body []byte, word string) bool {
	return slices.ContainsFunc(LetterEscapes(), func(escape string) bool { return bytes.Contains(body, []byte(escape)) }) ||
		bytes.Contains(bytes.ToLower(body), []byte(word))
}

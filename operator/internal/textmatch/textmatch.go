// Package textmatch finds what a person has typed in a stored body.
package textmatch

import (
	"bytes"
	"encoding/json"
	"fmt"
	"html"
	"net/url"
	"regexp"
	"strings"
	"unicode"
	"unicode/utf8"

	"github.com/capbus/gocap/internal/message/wire"

	"golang.org/x/text/unicode/norm"
)

// Pattern matches whole words and numbers, so that 295 does not match 12950 or a random id. It
// ignores case, Unicode composition and white space around JSON's punctuation, and decodes JSON, URL
// and HTML escapes. In a binary body it also matches parts of words, because the bytes around a string,
// such as the tag of Protobuf's next field, can be letters.
type Pattern struct {
	whole, part *regexp.Regexp
	word        string
}

var (
	escapes     = regexp.MustCompile(`(\\u[[:xdigit:]]{4}|\\["\\/bfnrt])+`)
	urlEscapes  = regexp.MustCompile(`(%[[:xdigit:]]{2})+`)
	punctuation = regexp.MustCompile(` ?([][{}:,]) ?`)
	// wordBreaks includes the letters that can stand for one outside ASCII: i for İ and ı, and ss for ß.
	wordBreaks = regexp.MustCompile(`[^0-9a-hj-z]|ss+`)
)

// Compile returns the pattern for a text.
func Compile(text string) Pattern {
	text = string(norm.NFC.Bytes([]byte(strings.ToValidUTF8(text, "\uFFFD"))))
	plain := string(norm.NFC.Bytes(unescape([]byte(text))))
	compile := func(whole bool) *regexp.Regexp {
		expr := expression(text, whole)
		if plain != text {
			expr += "|" + expression(plain, whole)
		}
		return regexp.MustCompile("(?i)" + expr)
	}
	p := Pattern{whole: compile(true), part: compile(false)}
	for _, word := range wordBreaks.Split(strings.ToLower(plain), -1) {
		if len(word) > len(p.word) {
			p.word = word
		}
	}
	return p
}

func expression(text string, whole bool) string {
	const space = `[\s\pZ]`
	text = strings.Join(strings.Fields(strings.ToLower(text)), " ")
	if text == "" {
		return space
	}
	text = punctuation.ReplaceAllString(text, "$1")
	// A form or a URL's query has + for a space.
	pairs := []string{" ", `[\s\pZ+]+`, "ss", "(?:ss|ß)", "ß", "(?:ss|ß)", "i", "[iİı]", "ı", "[iİı]"}
	for _, mark := range []string{`\[`, `\]`, `\{`, `\}`, ":", ","} {
		pairs = append(pairs, mark, space+"*"+mark+space+"*")
	}
	expr := strings.NewReplacer(pairs...).Replace(regexp.QuoteMeta(text))
	inWord := func(b byte) bool { return '0' <= b && b <= '9' || 'a' <= b && b <= 'z' }
	if whole && inWord(text[0]) {
		expr = `(?:^|[^0-9a-z])` + expr
	}
	if whole && inWord(text[len(text)-1]) {
		expr += `(?:$|[^0-9a-z])`
	}
	return expr
}

// Word returns lower-case ASCII letters and digits for which every matching body passes
// wire.MayHaveWord. It may be empty.
func (p Pattern) Word() string { return p.word }

// Matches reports whether the body has a match.
func (p Pattern) Matches(body []byte) bool {
	_, found := p.Find(body)
	return found
}

// Find returns the first match with its surroundings, as one line.
func (p Pattern) Find(body []byte) (excerpt string, found bool) {
	if !wire.MayHaveWord(body, p.word) { // much faster than the expression
		return "", false
	}
	expr := p.whole
	if isBinary(body) {
		expr = p.part
	}
	const maxDepth = 4 // of encodings, such as a URL inside a JSON string
	for depth := 0; ; depth++ {
		composed := norm.NFC.Bytes(body)
		if at := expr.FindIndex(composed); at != nil {
			return around(composed, at[0], at[1]), true
		}
		plain := decodeOnce(body)
		if depth == maxDepth || bytes.Equal(plain, body) {
			return "", false
		}
		body = plain
	}
}

func isBinary(body []byte) bool {
	return !utf8.Valid(body) || bytes.ContainsFunc(body, func(r rune) bool { return r < ' ' && r != '\t' && r != '\n' && r != '\r' })
}

// decodeOnce removes one kind of escapes.
func decodeOnce(body []byte) []byte {
	switch {
	case escapes.Match(body):
		return unescape(body)
	case urlEscapes.Match(body):
		return urlEscapes.ReplaceAllFunc(body, func(escaped []byte) []byte {
			text, _ := url.PathUnescape(string(escaped)) // the pattern matches only valid ones
			return []byte(text)
		})
	}
	return []byte(html.UnescapeString(string(body)))
}

func unescape(body []byte) []byte {
	return escapes.ReplaceAllFunc(body, func(escaped []byte) []byte {
		var text string
		_ = json.Unmarshal(fmt.Appendf(nil, `"%s"`, escaped), &text) // the pattern matches only valid ones
		return []byte(text)
	})
}

func around(body []byte, start, end int) string {
	const margin = 30
	start = max(start-margin, 0)
	end = min(end+margin, len(body))
	blank := func(r rune) bool { return r == ' ' || !unicode.IsPrint(r) }
	line := strings.Join(strings.FieldsFunc(strings.ToValidUTF8(string(body[start:end]), " "), blank), " ")
	if start > 0 {
		line = "…" + line
	}
	if end < len(body) {
		line += "…"
	}
	return line
}

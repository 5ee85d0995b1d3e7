package sqlkind

import (
	"strings"
	"unicode/utf8"
)

// Syntax is the way in which a database writes quoted text and comments.
type Syntax uint8

// The syntaxes.
const (
	Postgres Syntax = iota
	MySQL
	SQLite

	// These are MySQL under the sql_mode NO_BACKSLASH_ESCAPES, and under ANSI_QUOTES. They serve only to find tokens.
	mysqlWithoutEscapes
	mysqlWithANSIQuotes
)

// next returns the first word, quoted text or other character after spaces and comments, or "" at the end.
func (x Syntax) next(text string) (token, rest string) {
	for {
		text = strings.TrimLeft(text, " \t\r\n\f\v")
		switch {
		case text == "":
			return "", ""
		case x.beginsLineComment(text):
			_, text, _ = strings.Cut(text, "\n")
		case strings.HasPrefix(text, "/*"):
			text = x.afterComment(text[2:])
		default:
			n := x.tokenLength(text)
			return text[:n], text[n:]
		}
	}
}

func (x Syntax) beginsLineComment(text string) bool {
	rest, dashes := strings.CutPrefix(text, "--")
	if x != Postgres && x != SQLite { // in MySQL, 1--1 is 2
		return text[0] == '#' || dashes && (rest == "" || rest[0] <= ' ')
	}
	return dashes
}

// afterComment skips the rest of a block comment. Only PostgreSQL nests them.
func (x Syntax) afterComment(text string) string {
	for depth := 1; depth > 0 && text != ""; {
		switch {
		case strings.HasPrefix(text, "*/"):
			depth--
			text = text[2:]
		case x == Postgres && strings.HasPrefix(text, "/*"):
			depth++
			text = text[2:]
		default:
			text = text[1:]
		}
	}
	return text
}

func (x Syntax) tokenLength(text string) int {
	switch first := text[0]; {
	case first == '\'', first == '"':
		return 1 + quotedLength(text[1:], first, x == MySQL || x == mysqlWithANSIQuotes && first == '\'')
	case first == '`':
		return 1 + quotedLength(text[1:], first, false)
	case x == SQLite && first == '[':
		return 1 + quotedLength(text[1:], ']', false)
	case x == Postgres && first == '$':
		return dollarLength(text)
	case x == Postgres && (strings.HasPrefix(text, "E'") || strings.HasPrefix(text, "e'")):
		return 2 + quotedLength(text[2:], '\'', true)
	}
	n := 0
	for n < len(text) && inWord(text[n]) {
		n++
	}
	return max(n, 1)
}

// quotedLength returns the length of text up to and including its closing quote.
func quotedLength(text string, quote byte, backslashes bool) int {
	for i := 0; i < len(text); i++ {
		switch {
		case text[i] == '\\' && backslashes:
			i++
		case text[i] != quote:
		case i+1 < len(text) && text[i+1] == quote:
			i++
		default:
			return i + 1
		}
	}
	return len(text)
}

// dollarLength returns the length of a parameter such as $1, or of a text such as $tag$…$tag$.
func dollarLength(text string) int {
	n := 1
	for n < len(text) && text[n] != '$' && inWord(text[n]) {
		n++
	}
	if n == len(text) || text[n] != '$' {
		return n
	}
	tag := text[:n+1]
	_, rest, _ := strings.Cut(text[len(tag):], tag)
	return len(text) - len(rest)
}

func inWord(c byte) bool {
	return c == '_' || c == '$' || c >= utf8.RuneSelf || c >= '0' && c <= '9' || c >= 'a' && c <= 'z' || c >= 'A' && c <= 'Z'
}

// hasWord reports whether one of the words is among the first n tokens.
func (x Syntax) hasWord(text string, n int, words ...string) bool {
	for token, rest := x.next(text); token != "" && n > 0; token, rest = x.next(rest) {
		for _, word := range words {
			if strings.EqualFold(token, word) {
				return true
			}
		}
		n--
	}
	return false
}

// cut returns the text before and after the first semicolon that is neither quoted nor in a comment.
func (x Syntax) cut(text string) (before, after string) {
	if !strings.Contains(text, ";") {
		return text, ""
	}
	for token, rest := x.next(text); token != ""; token, rest = x.next(rest) {
		if token == ";" {
			return text[:len(text)-len(rest)-1], rest
		}
	}
	return text, ""
}

// unquoted returns a name without its quotes and in upper case.
func unquoted(name string) string { return strings.ToUpper(strings.Trim(name, "\"'`[]")) }

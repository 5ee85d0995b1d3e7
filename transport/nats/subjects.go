package nats

import (
	"crypto/sha256"
	"fmt"
	"slices"
	"strings"

	"github.com/capbus/gocap/transport/internal/broker"
)

// emptyWord stands for an empty word, which subjects cannot have. No topic contains NUL.
const emptyWord = "%00"

func escapeWord(word string) string {
	if word == "" {
		return emptyWord
	}
	return broker.Escape(word, "%", func(b byte) bool { return b > ' ' && b != 0x7f && b != '*' && b != '>' && b != '$' })
}

func (t *Transport) subject(topic string) string {
	words := strings.Split(topic, ".")
	for i, word := range words {
		words[i] = escapeWord(word)
	}
	return t.cfg.subjectPrefix() + strings.Join(words, ".")
}

func (t *Transport) topicOf(subject string) string {
	return strings.ReplaceAll(broker.Unescape(strings.TrimPrefix(subject, t.cfg.subjectPrefix()), "%"), "\x00", "")
}

// filters returns subject filters that cover the patterns. They can match more, because
// NATS has no equivalent of # and refuses filters that overlap.
func (t *Transport) filters(patterns ...string) (filters []string) {
	var wildcards, literals [][]string
	add := func(words ...string) {
		if !slices.Contains(words, "*") && !slices.Contains(words, ">") {
			literals = append(literals, words)
			return
		}
		wildcards = addFilter(wildcards, words)
	}
	for _, pattern := range patterns {
		words := strings.Split(pattern, ".")
		for i, word := range words {
			if word != "*" {
				words[i] = escapeWord(word)
			}
		}
		if hash := slices.Index(words, "#"); hash >= 0 {
			words = words[:hash]
			add(append(words, ">")...)
		}
		if len(words) > 0 {
			add(words...)
		}
	}
	literals = slices.DeleteFunc(literals, func(literal []string) bool {
		return slices.ContainsFunc(wildcards, func(wildcard []string) bool { return overlap(wildcard, literal) })
	})
	for _, words := range slices.Concat(wildcards, literals) {
		filters = append(filters, t.cfg.subjectPrefix()+strings.Join(words, "."))
	}
	slices.Sort(filters)
	return slices.Compact(filters)
}

// addFilter adds to filters that do not overlap, and merges those that then would.
func addFilter(filters [][]string, words []string) [][]string {
	for i := 0; i < len(filters); i++ {
		if overlap(filters[i], words) {
			words = merge(filters[i], words)
			filters = slices.Delete(filters, i, i+1)
			i = -1 // the wider filter may overlap earlier ones
		}
	}
	return append(filters, words)
}

// uncovered returns the wanted filters that match more than any one of the others.
func uncovered(others, wanted []string) []string {
	return slices.DeleteFunc(slices.Clone(wanted), func(filter string) bool {
		words := strings.Split(filter, ".")
		return slices.ContainsFunc(others, func(other string) bool {
			wide := strings.Split(other, ".")
			return overlap(wide, words) && slices.Equal(merge(wide, words), wide)
		})
	})
}

// maxFilters limits a consumer's filters. The server compares each with every other, and does
// not answer the connection meanwhile.
const maxFilters = 500

// limitFilters replaces too many sorted filters with one for their common first words.
func limitFilters(filters []string) []string {
	if len(filters) <= maxFilters {
		return filters
	}
	prefix := filters[0]
	for !strings.HasPrefix(filters[len(filters)-1], prefix) {
		prefix = prefix[:len(prefix)-1]
	}
	return []string{prefix[:strings.LastIndexByte(prefix, '.')+1] + ">"}
}

// overlap reports whether some subject matches two filters.
func overlap(x, y []string) bool {
	for i := range min(len(x), len(y)) {
		if x[i] == ">" || y[i] == ">" {
			return true
		}
		if x[i] != y[i] && x[i] != "*" && y[i] != "*" {
			return false
		}
	}
	return len(x) == len(y)
}

// merge returns a filter that covers two overlapping filters.
func merge(x, y []string) (merged []string) {
	for i, word := range x {
		if word == ">" || y[i] == ">" {
			return append(merged, ">")
		}
		if word != y[i] {
			word = "*"
		}
		merged = append(merged, word)
	}
	return merged
}

func overlapsAny(filters []string, subject string) bool {
	words := strings.Split(subject, ".")
	return slices.ContainsFunc(filters, func(filter string) bool { return overlap(strings.Split(filter, "."), words) })
}

// isName reports whether a stream or a consumer can have a name.
func isName(name string) bool {
	return len(name) <= 255 && !strings.ContainsAny(name, " \t\r\n\f.*>/\\")
}

// consumerName returns a readable name that is valid for a consumer and a key. The hash keeps
// groups such as "a.b" and "a_b" apart.
func consumerName(group string) string {
	name := []byte(group[:min(len(group), 100)])
	for i, b := range name {
		if !broker.IsWordByte(b) {
			name[i] = '_'
		}
	}
	sum := sha256.Sum256([]byte(group))
	return fmt.Sprintf("%s-%x", name, sum[:6])
}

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
	add := func(words ...string) {
		filter := t.cfg.subjectPrefix() + strings.Join(words, ".")
		for i := 0; i < len(filters); i++ {
			if merged, ok := merge(filters[i], filter); ok {
				filter, filters = merged, slices.Delete(filters, i, i+1)
				i = -1 // the wider filter may overlap earlier ones
			}
		}
		filters = append(filters, filter)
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
	slices.Sort(filters)
	return filters
}

// merge returns a filter that covers two filters, if some subject matches both.
func merge(a, b string) (merged string, overlap bool) {
	x, y := strings.Split(a, "."), strings.Split(b, ".")
	for i := range min(len(x), len(y)) {
		switch {
		case x[i] == ">" || y[i] == ">":
			return strings.Join(append(x[:i], ">"), "."), true
		case x[i] == "*" || y[i] == "*":
			x[i] = "*"
		case x[i] != y[i]:
			return "", false
		}
	}
	return strings.Join(x, "."), len(x) == len(y)
}

func overlapsAny(filters []string, subject string) bool {
	return slices.ContainsFunc(filters, func(filter string) bool {
		_, overlap := merge(filter, subject)
		return overlap
	})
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

// Package pattern compares the topic patterns of subscriptions.
package pattern

import "strings"

// Overlap reports whether there is a topic that both patterns match. Either may be a topic.
func Overlap(a, b string) bool {
	const wildcards = "*#"
	if !strings.ContainsAny(a, wildcards) && !strings.ContainsAny(b, wildcards) {
		return a == b
	}
	return overlap(strings.Split(a, "."), strings.Split(b, "."))
}

// Covers reports whether the pattern a matches every topic that b matches. Either may be a topic.
func Covers(a, b string) bool {
	words := strings.Split(b, ".")
	reach := make([]bool, len(words)+1) // whether the words of a so far cover words[:j]
	reach[0] = true
	for word := range strings.SplitSeq(a, ".") {
		next := make([]bool, len(reach))
		for j := range next {
			if word == "#" {
				next[j] = reach[j] || j > 0 && next[j-1]
			} else {
				next[j] = j > 0 && reach[j-1] && (word == words[j-1] || word == "*" && words[j-1] != "#")
			}
		}
		reach = next
	}
	return reach[len(words)]
}

func overlap(a, b []string) bool {
	reach := make([]bool, len(b)+1) // for the words of a behind i: whether they and b[j:] do
	for i := len(a); i >= 0; i-- {
		below := append([]bool(nil), reach...)
		for j := len(b); j >= 0; j-- {
			switch {
			case i == len(a) && j == len(b):
				reach[j] = true
			case i < len(a) && a[i] == "#":
				reach[j] = below[j] || j < len(b) && reach[j+1]
			case j < len(b) && b[j] == "#":
				reach[j] = reach[j+1] || i < len(a) && below[j]
			case i < len(a) && j < len(b):
				reach[j] = below[j+1] && (a[i] == "*" || b[j] == "*" || a[i] == b[j])
			default:
				reach[j] = false
			}
		}
	}
	return reach[0]
}

// Package textdiff compares two texts word by word, because a message's body is often a single line.
package textdiff

import (
	"regexp"
	"strings"
)

// Part is unchanged text, followed by a change. Each field may be empty.
type Part struct{ Same, Removed, Added string }

const (
	// maxEdits bounds time and memory. With more changed words, the whole text counts as replaced.
	maxEdits = 1000
	// contextRunes is how much unchanged text Summary keeps on each side of a change.
	contextRunes = 200
)

var (
	word    = regexp.MustCompile(`(?s)\w+|.`)
	lineEnd = regexp.MustCompile(`\r\n?|\n`)
)

// step is the end of a path through both texts: one removed or added word, and then equal ones.
type step struct {
	previous *step
	x, y     int // the words of each text up to here
}

// Diff returns the parts that turn one text into another, by Myers's algorithm.
func Diff(from, to string) []Part {
	a, b := word.FindAllString(from, -1), word.FindAllString(to, -1)
	furthest := map[int]*step{} // by x-y
	for edits := range maxEdits {
		for k := -edits; k <= edits; k += 2 {
			s := &step{}
			switch removing, adding := furthest[k-1], furthest[k+1]; {
			case adding != nil && (removing == nil || removing.x < adding.x):
				*s = step{adding, adding.x, adding.y + 1}
			case removing != nil:
				*s = step{removing, removing.x + 1, removing.y}
			}
			for s.x < len(a) && s.y < len(b) && a[s.x] == b[s.y] {
				s.x++
				s.y++
			}
			if s.x == len(a) && s.y == len(b) {
				return s.parts(a, b)
			}
			furthest[k] = s
		}
	}
	return []Part{{Removed: from, Added: to}}
}

func (s *step) parts(a, b []string) []Part {
	p := s.previous
	if p == nil {
		return []Part{{Same: strings.Join(a[:s.x], "")}}
	}
	parts, same := p.parts(a, b), a[p.x:s.x]
	last := &parts[len(parts)-1]
	if s.x-s.y > p.x-p.y {
		last.Removed += a[p.x]
		same = same[1:]
	} else {
		last.Added += b[p.y]
	}
	if len(same) > 0 {
		parts = append(parts, Part{Same: strings.Join(same, "")})
	}
	return parts
}

// Summary returns the differences between two texts for display, with long unchanged text shortened.
func Summary(from, to string) []Part {
	parts := Diff(from, to)
	for i, p := range parts {
		if same := []rune(p.Same); len(same) > 3*contextRunes {
			parts[i].Same = string(same[:contextRunes]) + "\n…\n" + string(same[len(same)-contextRunes:])
		}
	}
	return parts
}

// RestoreLineEnds gives an edited text the line ends of its original, which a browser has replaced.
// An added line ends like the one at its place in the original.
func RestoreLineEnds(original, edited string) string {
	ends := lineEnd.FindAllString(original, -1)
	if len(ends) == 0 {
		ends = []string{"\n"}
	}
	var restored strings.Builder
	line := 0
	for _, p := range Diff(lineEnd.ReplaceAllString(original, "\n"), lineEnd.ReplaceAllString(edited, "\n")) {
		next := line + strings.Count(p.Same+p.Removed, "\n")
		for i, text := range strings.Split(p.Same+p.Added, "\n") {
			if i > 0 {
				restored.WriteString(ends[min(line+i, next+1, len(ends))-1])
			}
			restored.WriteString(text)
		}
		line = next
	}
	return restored.String()
}

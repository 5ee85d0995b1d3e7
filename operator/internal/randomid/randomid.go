// Package randomid tells random ids of upper-case and lower-case letters from names in camel case. It is
// a heuristic, because a random id can spell a name.
package randomid

import (
	"slices"
	"strings"
	"unicode"
)

const (
	// minLetters is the length below which ids and names look too much alike.
	minLetters = 12
	// minScore is the score from which letters count as random. Less is enough after a short lower-case
	// prefix such as "cus_", unless the letters have the form of capitalized words.
	minScore, minScoreAfterPrefix = 1, -3
	maxPrefix                     = 5
)

// In reports whether a word of ASCII letters and punctuation contains a random id.
func In(word string) bool {
	if len(word) < minLetters {
		return false
	}
	parts := strings.FieldsFunc(word, func(r rune) bool { return !unicode.IsLetter(r) })
	prefix, _, _ := strings.Cut(word, "_")
	if namesSchemaObject(prefix) {
		return false
	}
	needed := minScore
	if len(parts) == 2 && len(prefix) <= maxPrefix && prefix == strings.ToLower(prefix) && !isCapitalizedWords(parts[1]) {
		needed = minScoreAfterPrefix
	}
	return slices.ContainsFunc(parts, func(part string) bool {
		return len(part) >= minLetters && mixesCases(part) && score(part) >= needed
	})
}

// namesSchemaObject knows the usual prefixes of constraints, indexes and the like, whose names are often abbreviated.
func namesSchemaObject(prefix string) bool {
	return slices.Contains([]string{"fk", "pk", "uk", "uq", "ux", "ix", "idx", "ck", "chk", "tbl", "trg", "sp", "usp"}, strings.ToLower(prefix))
}

// isCapitalizedWords reports whether letters begin with a capital, and two lower-case letters follow each capital.
func isCapitalizedWords(letters string) bool {
	for i, r := range letters {
		rest := letters[i+1:]
		if unicode.IsUpper(r) && (len(rest) < 2 || strings.ContainsFunc(rest[:2], unicode.IsUpper)) {
			return false
		}
	}
	return unicode.IsUpper(rune(letters[0]))
}

func mixesCases(letters string) bool {
	return strings.ContainsFunc(letters[1:], unicode.IsUpper) && strings.ContainsFunc(letters, unicode.IsLower)
}

// score rises with capitals, rare letters and unpronounceable words, and falls with vowels and frequent letters.
func score(letters string) (sum int) {
	start := 0
	for i, r := range letters {
		sum += letterScore(unicode.ToLower(r))
		if i == 0 || !unicode.IsUpper(r) {
			continue
		}
		sum++
		inAcronym := unicode.IsUpper(rune(letters[i-1])) && (i+1 == len(letters) || unicode.IsUpper(rune(letters[i+1])))
		if !inAcronym {
			sum += wordScore(letters[start:i])
			start = i
		}
	}
	return sum + wordScore(letters[start:])
}

func letterScore(lower rune) int {
	switch {
	case lower == 'e':
		return -2
	case strings.ContainsRune("aiounrst", lower):
		return -1
	case strings.ContainsRune("jqxz", lower):
		return 2
	}
	return 0
}

func wordScore(word string) int {
	isAcronym := !strings.ContainsFunc(word, unicode.IsLower)
	if len(word) > 1 && (isAcronym || strings.ContainsAny(word, "aeiouyAEIOUY")) {
		return 0
	}
	return 2
}

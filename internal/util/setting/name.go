// Package setting assigns values from configuration files and the environment to struct fields.
package setting

import (
	"reflect"
	"strings"

	"github.com/capbus/gocap/internal/address"
)

// Find returns the field of t that a key names, or else one that it resembles, or else "".
// It considers only fields that Set supports.
func Find(t reflect.Type, key string) (field string, exact bool) {
	key = strings.ToLower(strings.NewReplacer("_", "", "-", "", " ", "").Replace(address.Trim(key)))
	best := min(2, len(key)/6) + 1 // short words resemble too many others
	for f := range t.Fields() {
		if d := editDistance(key, strings.ToLower(f.Name)); d < best && supported(f.Type) {
			field = f.Name
			best = d
		}
	}
	return field, best == 0
}

// Closest returns the first candidate that is most like name, ignoring case, or "" if each needs over maxEdits.
func Closest(name string, candidates []string, maxEdits int) (closest string) {
	const compared = 255
	fold := func(text string) string { return strings.ToLower(text[:min(len(text), compared)]) }
	for _, candidate := range candidates {
		if d := editDistance(fold(name), fold(candidate)); d <= maxEdits {
			closest = candidate
			maxEdits = d - 1
		}
	}
	return closest
}

func editDistance(a, b string) int {
	row := make([]int, len(b)+1)
	for j := range row {
		row[j] = j
	}
	for i := range len(a) {
		diagonal := row[0]
		row[0] = i + 1
		for j := range len(b) {
			if a[i] != b[j] {
				diagonal++
			}
			diagonal, row[j+1] = row[j+1], min(diagonal, row[j]+1, row[j+1]+1)
		}
	}
	return row[len(b)]
}

package calendar

import (
	"cmp"
	"slices"
	"strconv"
	"strings"
)

// A cronField is one of the five parts of a cron expression.
type cronField struct {
	lowest, highest int
	names           []string // of the values from lowest on
}

func (f cronField) value(text string) (int, error) {
	if i := slices.Index(f.names, strings.ToLower(text)); i >= 0 {
		return f.lowest + i, nil
	}
	return strconv.Atoi(text)
}

// spellOut replaces the ranges that the parser would refuse or read differently by their values.
func spellOut(expression string) string {
	fields := [...]cronField{
		{highest: 59},
		{highest: 23},
		{lowest: 1, highest: 31},
		{lowest: 1, highest: 12, names: strings.Fields("jan feb mar apr may jun jul aug sep oct nov dec")},
		{highest: 7, names: strings.Fields("sun mon tue wed thu fri sat")},
	}
	texts := strings.Fields(expression)
	if len(texts) != len(fields) {
		return expression
	}
	for i, f := range fields {
		items := strings.Split(texts[i], ",")
		for j, item := range items {
			if first, ok := f.onlyValue(item); ok {
				items[j] = strconv.Itoa(first)
			} else if list, ok := f.wrappedValues(item); ok {
				items[j] = list
			}
		}
		texts[i] = strings.Join(items, ",")
	}
	return strings.Join(texts, " ")
}

// onlyValue returns the first value of a valid range whose step goes beyond its end, which is how cron reads it.
func (f cronField) onlyValue(item string) (first int, ok bool) {
	span, text, _ := strings.Cut(item, "/")
	step, err := strconv.Atoi(text)
	from, to, _ := strings.Cut(span, "-")
	if span == "*" {
		from = strconv.Itoa(f.lowest)
	}
	first, firstErr := strconv.Atoi(from)
	last, lastErr := strconv.Atoi(cmp.Or(to, strconv.Itoa(f.highest)))
	// A step beyond the whole field, as in "*/90", stays refused: its author expects another interval.
	return first, cmp.Or(err, firstErr, lastErr) == nil && first <= last && last <= f.highest && step > last-first && step <= f.highest-f.lowest+1
}

// wrappedValues lists the values of a range that wraps around, such as 22-2. It counts on past the end of the field,
// so 24-2 means 0-2, and FRI-MON/2 counts Sunday twice, as 7 and as 0. Stored schedules depend on both, but the parser
// would refuse the first and skip Monday in the second.
func (f cronField) wrappedValues(item string) (list string, ok bool) {
	span, text, hasStep := strings.Cut(item, "/")
	if !hasStep {
		text = "1"
	}
	from, to, hasEnd := strings.Cut(span, "-")
	if hasStep && !hasEnd {
		to = strconv.Itoa(f.highest)
	}
	step, err := strconv.Atoi(text)
	first, firstErr := f.value(from)
	last, lastErr := f.value(to)
	if cmp.Or(err, firstErr, lastErr) != nil || first <= last || last < 0 || last > f.highest || step < 1 {
		return "", false
	}
	size := f.highest - f.lowest + 1
	last += size
	length := last - first + 1
	if length >= 0 && step > max(1, length-1) {
		return "", false
	}
	if length <= 0 {
		return ",", true // a list without values
	}
	var values []string
	for v := first; v <= last; v += step {
		values = append(values, strconv.Itoa((v-f.lowest)%size+f.lowest))
	}
	return strings.Join(values, ","), true
}

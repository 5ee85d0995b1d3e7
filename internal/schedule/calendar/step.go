package calendar

import (
	"cmp"
	"strconv"
	"strings"
)

// withoutLongSteps replaces each range whose step goes beyond its end by its first value, which is how
// cron reads it. The parser would refuse it.
func withoutLongSteps(expression string) string {
	bounds := [...][2]int{{0, 59}, {0, 23}, {1, 31}, {1, 12}, {0, 7}}
	fields := strings.Fields(expression)
	if len(fields) != len(bounds) {
		return expression
	}
	for i, field := range fields {
		items := strings.Split(field, ",")
		for j, item := range items {
			if first, ok := onlyValue(item, bounds[i][0], bounds[i][1]); ok {
				items[j] = strconv.Itoa(first)
			}
		}
		fields[i] = strings.Join(items, ",")
	}
	return strings.Join(fields, " ")
}

// onlyValue returns the value of a valid range with a step, if it has only one.
func onlyValue(item string, lowest, highest int) (first int, ok bool) {
	span, text, _ := strings.Cut(item, "/")
	step, err := strconv.Atoi(text)
	from, to, _ := strings.Cut(span, "-")
	if span == "*" {
		from = strconv.Itoa(lowest)
	}
	first, firstErr := strconv.Atoi(from)
	last, lastErr := strconv.Atoi(cmp.Or(to, strconv.Itoa(highest)))
	// A step beyond the whole field, as in "*/90", stays refused: its author expects another interval.
	return first, cmp.Or(err, firstErr, lastErr) == nil && first <= last && last <= highest && step > last-first && step <= highest-lowest+1
}

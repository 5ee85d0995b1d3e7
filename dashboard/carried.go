package dashboard

import (
	"cmp"
	"slices"
	"strconv"
	"strings"

	"github.com/capbus/gocap/operator"
)

// An operator asks to retry all failed messages of a topic. The confirmation page counts 3,000 of them before its time
// is up, and offers to continue. That next request may reach another instance, which knows nothing of the first, and counts
// 2,000 more. Its page would ask to confirm only those 2,000.
//
// So an unfinished count carries its findings to the next request, in hidden fields of the form: the sums, some example
// messages, and "through", which identifies the counted messages. A URL would be too short for that.

// carriedSums returns the names of those fields, except "through" and "search".
func carriedSums() []string {
	return []string{"counted", "skipped", "due", "late", "included", "examples", "left"}
}

func sumsOf(r *operator.Result) map[string]*int {
	return map[string]*int{"counted": &r.Done, "skipped": &r.Refused, "due": &r.AlreadyDue, "late": &r.Overtaken, "included": &r.Overridden}
}

// addCarried adds the findings of the earlier requests to a part of a count.
func (r *request) addCarried(part *operator.Result) error {
	for name, sum := range sumsOf(part) {
		earlier, err := r.earlierCount(name)
		if err != nil {
			return err
		}
		*sum += earlier
	}
	part.Through = cmp.Or(part.Through, r.Form.Get("through"))
	part.Sample = slices.Concat(strings.Fields(r.Form.Get("examples")), part.Sample)
	var overtaken []operator.Refusal
	for line := range strings.SplitSeq(strings.ReplaceAll(r.Form.Get("left"), "\r", ""), "\n") {
		if fields := strings.SplitN(line, " ", 3); len(fields) == 3 && len(overtaken) < examples {
			overtaken = append(overtaken, operator.Refusal{ID: fields[0], LaterID: fields[1], Why: fields[2], Overtaken: true})
		}
	}
	if r.includesOvertaken() {
		part.Overrides = append(overtaken, part.Overrides...)
	} else {
		part.Refusals = append(overtaken, part.Refusals...)
	}
	return nil
}

// carry returns the parameters for addCarried.
func carry(soFar operator.Result, search string) map[string]string {
	var lines []string
	for _, r := range slices.Concat(soFar.Refusals, soFar.Overrides) {
		if r.Overtaken && len(lines) < examples {
			lines = append(lines, r.ID+" "+r.LaterID+" "+shortReason(r))
		}
	}
	carried := map[string]string{"through": soFar.Through, "search": search, "examples": strings.Join(soFar.Sample, " "), "left": strings.Join(lines, "\n")}
	for name, sum := range sumsOf(&soFar) {
		carried[name] = strconv.Itoa(*sum)
	}
	return carried
}

// earlierCount returns a sum that the earlier requests of a scan have passed on in a parameter.
func (r *request) earlierCount(name string) (int, error) {
	if !r.Form.Has(name) {
		return 0, nil
	}
	n, err := strconv.ParseInt(r.Form.Get(name), 10, 32)
	if err != nil || n < 0 {
		return 0, badRequest("%s must be a number of messages", name)
	}
	return int(n), nil
}

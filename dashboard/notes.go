package dashboard

import (
	"fmt"
	"regexp"
	"strings"

	"github.com/capbus/gocap/operator"
)

// note is a health note. Instances report only texts, so its subject and its remedy are read from the text.
type note struct {
	operator.SubscriptionID // zero unless the note names a subscription

	Text string
}

// figure matches a number with its unit, but not the digits within a name.
var figure = regexp.MustCompile(`(^|[\s(])\d[\w.:µ-]*`)

// withoutFigures returns what the texts of several instances about one condition have in common.
func withoutFigures(text string) string { return figure.ReplaceAllString(text, "$1") }

// distinctNotes keeps the first of the texts that describe the same condition.
func distinctNotes(texts []string, instances []operator.Instance) (notes []note) {
	seen := map[note]bool{}
	for _, text := range texts {
		n := note{subjectOf(text, instances), text}
		condition := note{n.SubscriptionID, withoutFigures(text)}
		if n.Subscriber != "" { // the advice after the colon depends on the instance
			condition.Text, _, _ = strings.Cut(condition.Text, ": ")
		}
		if !seen[condition] {
			seen[condition] = true
			notes = append(notes, n)
		}
	}
	return notes
}

// subjectOf returns the subscription that a text names. One group's name can begin with that of another.
func subjectOf(text string, instances []operator.Instance) (id operator.SubscriptionID) {
	for _, in := range instances {
		for _, s := range in.Subscriptions {
			if len(s.Group) > len(id.Group) && strings.Contains(text, fmt.Sprintf("subscription %s of group %s", s.Name, s.Group)) {
				id = s.ID()
			}
		}
	}
	return id
}

// Remedy returns the page that offers what the note recommends: workers, failures, retrying, subscriptions, or none.
func (n note) Remedy() string {
	switch has := func(part string) bool { return strings.Contains(n.Text, part) }; {
	case n.Subscriber != "" && has("`gocap workers \""):
		return "workers"
	case has("`gocap retry`"), has("RetryAllParked"), has("has failed permanently"):
		return "failures"
	case n.Subscriber != "" && has(" failed"):
		return "retrying"
	case n.Subscriber != "", has("`gocap resume"):
		return "subscriptions"
	}
	return ""
}

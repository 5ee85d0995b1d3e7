package dashboard

import (
	"strings"

	"github.com/capbus/gocap/internal/diag/condition"
	"github.com/capbus/gocap/operator"
)

// note is a health note.
type note struct {
	operator.SubscriptionID // zero unless the note is a condition of a subscription

	Text string
	// Remedy is the page that helps: workers, retrying, subscriptions, or none.
	Remedy string
}

// distinctNotes keeps the first of the texts that describe the same condition.
func distinctNotes(texts []string, instances []operator.Instance) (notes []note) {
	seen := map[note]bool{}
	for _, text := range texts {
		n := note{Text: text}
		key := n
		if heading := condition.Of(text); heading != "" {
			n.SubscriptionID = subjectOf(text, instances)
			n.Remedy = remedyOf(heading, n.SubscriptionID, instances)
			key = note{SubscriptionID: n.SubscriptionID, Text: heading}
		}
		if !seen[key] {
			seen[key] = true
			notes = append(notes, n)
		}
	}
	return notes
}

// subjectOf returns the subscription of a condition. One group's name can begin with that of another.
func subjectOf(text string, instances []operator.Instance) (id operator.SubscriptionID) {
	for _, in := range instances {
		for _, s := range in.Subscriptions {
			if len(s.Group) > len(id.Group) && strings.Contains(text, condition.Subscription(s.Name, s.Group)) {
				id = s.ID()
			}
		}
	}
	return id
}

func remedyOf(heading string, id operator.SubscriptionID, instances []operator.Instance) string {
	if id == (operator.SubscriptionID{}) {
		return ""
	}
	if heading == condition.Failing {
		return "retrying"
	}
	for _, in := range instances {
		if state, _ := in.State(id); heading == condition.Backlog && state.AdvisedWorkers > 0 {
			return "workers"
		}
	}
	return "subscriptions"
}

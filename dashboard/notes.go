package dashboard

import (
	"slices"
	"strings"

	"github.com/capbus/gocap/internal/diag/condition"
	"github.com/capbus/gocap/operator"
)

// note is a health note, or a reason why an instance is unhealthy.
type note struct {
	operator.SubscriptionID // zero unless the note is a condition of a subscription

	Text   string
	Remedy remedy
	// MoreWorkers means that an instance advises a number of workers, which an operator can set.
	MoreWorkers bool
}

// distinctNotes keeps the first of the texts that describe the same condition.
func distinctNotes(texts []string, service string, instances []operator.Instance) (notes []note) {
	seen := map[note]bool{}
	for _, text := range texts {
		n := note{Text: text, Remedy: remedyOf(text, service, instances, manual("operating.md#health"))}
		key := n
		if heading := condition.Of(text); heading != "" {
			if id := subjectOf(text, instances); id.Subscriber != "" {
				n.SubscriptionID = id
			}
			n.MoreWorkers = heading == condition.Backlog && advisesWorkers(instances, n.SubscriptionID)
			key = note{SubscriptionID: n.SubscriptionID, Text: heading}
		}
		if !seen[key] {
			seen[key] = true
			notes = append(notes, n)
		}
	}
	return notes
}

// subjectOf returns the subscription that a text names, or else only the group. One group's name can begin with that of another.
func subjectOf(text string, instances []operator.Instance) (id operator.SubscriptionID) {
	var group string
	for _, in := range instances {
		for _, s := range in.Subscriptions {
			if len(s.Group) > len(id.Group) && strings.Contains(text, condition.Subscription(s.Name, s.Group)) {
				id = s.ID()
			}
			if len(s.Group) > len(group) && strings.Contains(text, "group "+s.Group+" ") {
				group = s.Group
			}
		}
	}
	if id.Group == "" {
		id.Group = group
	}
	return id
}

func advisesWorkers(instances []operator.Instance, id operator.SubscriptionID) bool {
	return slices.ContainsFunc(instances, func(in operator.Instance) bool {
		state, _ := in.State(id)
		return state.AdvisedWorkers > 0
	})
}

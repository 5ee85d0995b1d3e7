package dashboard

import (
	"slices"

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
		decoded := decodeNote(text, instances)
		n := note{Text: text, Remedy: remedyOf(decoded, service, manual("operating.md#health"))}
		key := n
		if decoded.Headed {
			if about := decoded.Subject; about.Subscriber != "" {
				n.SubscriptionID = operator.SubscriptionID{Group: about.Group, Subscriber: about.Subscriber}
			}
			n.MoreWorkers = decoded.Kind == condition.Backlog && advisesWorkers(instances, n.SubscriptionID)
			key = note{SubscriptionID: n.SubscriptionID, Text: string(decoded.Kind)}
		}
		if !seen[key] {
			seen[key] = true
			notes = append(notes, n)
		}
	}
	return notes
}

// decodeNote returns the meaning of a text that one of the instances has reported.
func decodeNote(text string, instances []operator.Instance) condition.Note {
	var known []condition.Subject
	for _, in := range instances {
		for _, s := range in.Subscriptions {
			known = append(known, condition.Subject{Group: s.Group, Subscriber: s.Name})
		}
	}
	return condition.Decode(text, known)
}

func advisesWorkers(instances []operator.Instance, id operator.SubscriptionID) bool {
	return slices.ContainsFunc(instances, func(in operator.Instance) bool {
		state, _ := in.State(id)
		return state.AdvisedWorkers > 0
	})
}

package cli

import (
	"context"
	"fmt"
	"slices"

	"github.com/capbus/gocap/operator"
)

// causesByGroup has the causes of the newest permanent failures. Those of the outbox are under "".
type causesByGroup map[string][]*operator.FailureGroup

func (d doctor) readCauses(ctx context.Context, stats operator.Stats) (causesByGroup, error) {
	var filters []operator.Filter
	if stats.Outbox.Failed.Count > 0 {
		filters = append(filters, operator.Filter{Box: operator.Published})
	}
	for _, g := range stats.Groups {
		if g.Failed.Count > g.Parked {
			filters = append(filters, operator.Filter{Box: operator.Received, Group: g.Name})
		}
	}
	causes := causesByGroup{}
	for _, f := range filters {
		found, err := d.db.Failures(ctx, f)
		if err != nil {
			return causes, err
		}
		causes[f.Group] = found.Groups
	}
	return causes, nil
}

func checkFailed(subject, selector string, failed operator.Amount, causes []*operator.FailureGroup) []finding {
	switch {
	case failed.Count > 0:
		remedy := fmt.Sprintf("See why with: gocap failures %s. %s", selector, repairOf(causes, selector))
		return []finding{problem(fmt.Sprintf("%s has permanently failed messages: %s", subject, failed), remedy)}
	case failed.More:
		return []finding{warning(subject+" may have failed messages too; there are too many to count them all", "Check with: gocap failures "+selector)}
	}
	return nil
}

// repairOf suggests a command that refuses none of the messages that it selects.
func repairOf(causes []*operator.FailureGroup, selector string) string {
	isRefused := func(g *operator.FailureGroup) bool { return g.Newest.GivenUp || g.Newest.SubscriptionGone }
	if !slices.ContainsFunc(causes, isRefused) {
		return "After the fix, run: gocap retry --all " + selector
	}
	flagsOf := func(g *operator.FailureGroup) string {
		flags := selector + " --topic " + shellQuote(g.Topic)
		if g.Subscriber != "" {
			flags += " --subscriber " + shellQuote(g.Subscriber)
		}
		return flags + " --cause " + shellQuote(g.Cause)
	}
	if i := slices.IndexFunc(causes, func(g *operator.FailureGroup) bool { return !g.Withdrawn && !isRefused(g) }); i >= 0 {
		return "After the fix, retry each cause, beginning with: gocap retry " + flagsOf(causes[i])
	}
	if causes[0].Withdrawn { // the real failures are older than those that were examined
		return "After the fix, retry each cause with --cause."
	}
	return "Their subscription was removed, or no longer has their topic. Deploy it again, or delete each cause, beginning with: gocap delete " + flagsOf(causes[0])
}

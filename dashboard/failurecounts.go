package dashboard

import (
	"context"
	"slices"

	"github.com/capbus/gocap/operator"
)

// failureCounts are the numbers in the navigation and on the tabs of the page of failures.
type failureCounts struct{ Failed, Retrying operator.Amount }

func (c failureCounts) plus(other failureCounts) failureCounts {
	return failureCounts{Failed: c.Failed.Plus(other.Failed), Retrying: c.Retrying.Plus(other.Retrying)}
}

// countFailures takes the failures of the selected services from their shared counts. Only Box, Group and Subscriber
// of the filters apply. It accepts a count of the last refreshInterval, so that browsing adds no more than an open overview.
func (d *Dashboard) countFailures(ctx context.Context, r *request, filters ...operator.Filter) (sum failureCounts) {
	selected := r.selected()
	available := slices.DeleteFunc(slices.Clone(selected), r.isUnavailable)
	parts, _ := each(ctx, available, func(ctx context.Context, s *service) (failureCounts, error) {
		d.awaitCensus(ctx, s, refreshInterval, censusWait)
		return s.census.failures(filters), nil
	})
	for _, part := range parts {
		sum = sum.plus(part)
	}
	if len(available) < len(selected) {
		return sum.plus(unknownFailures())
	}
	return sum
}

func unknownFailures() failureCounts {
	return failureCounts{Failed: operator.Amount{More: true}, Retrying: operator.Amount{More: true}}
}

// failures includes parked messages among the failed ones, as the overview does.
func (c *sharedCensus) failures(filters []operator.Filter) (sum failureCounts) {
	c.mu.Lock()
	defer c.mu.Unlock()
	if c.latest == nil {
		return unknownFailures()
	}
	for _, f := range filters {
		only := operator.SubscriptionID{Group: f.Group, Subscriber: f.Subscriber}
		sum = sum.plus(failureCounts{Failed: c.latest.Count(f.Box, only, operator.Failed), Retrying: c.latest.Count(f.Box, only, operator.Retrying)})
		for group, parked := range c.parked {
			if f.Box == operator.Received && (f.Group == "" || f.Group == group) {
				sum.Failed.Count += parked
			}
		}
	}
	return sum
}

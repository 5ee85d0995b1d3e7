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

// renewCounts is for the pages that show messages. It accepts a count of the last refreshInterval, so that
// they add nothing to the work of an open overview. All other pages only read the last count.
func (d *Dashboard) renewCounts(ctx context.Context, r *request) {
	available := slices.DeleteFunc(slices.Clone(r.selected()), r.isUnavailable)
	each(ctx, available, func(ctx context.Context, s *service) (struct{}, error) {
		d.awaitCensus(ctx, s, refreshInterval, censusWait)
		return struct{}{}, nil
	})
}

// failureCounts reads the shared counts of the selected services. Only Box, Group and Subscriber of the filters apply.
func (r *request) failureCounts(filters ...operator.Filter) (sum failureCounts) {
	for _, s := range r.selected() {
		if r.isUnavailable(s) {
			sum = sum.plus(unknownFailures())
		} else {
			sum = sum.plus(s.census.failures(filters))
		}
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
	if c.latest == nil || c.isStale() {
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

package operator

import (
	"context"
	"slices"

	"github.com/capbus/gocap/storage"
)

// Row 10 of a key has failed, and row 11 is due. An operator retries row 10. An instance may already have row 11 in flight,
// and would run it first, so the retry is refused. During a pause that refusal would be needless, and would prevent the
// repair for which the operator has paused. The same holds for an edit of a row whose retry is due; see recall.go.
//
// The row does not show whether it is in flight. So the operator concludes that from the leases and the reports: either no
// instance runs, or each one with the subscription has reported that it is paused and has finished its attempts.

// standstill says which due rows no instance is working on, or has in memory. Such a row starts only after another poll.
type standstill struct {
	box       Box
	noLease   bool
	instances []Instance // nil unless each lease has a report
	// pauses has the stored pauses; that of a group has no Subscriber. One of Bus.Pause does not count, because it
	// may have ended since the instance's report.
	pauses map[SubscriptionID]Pause
}

func (o *Operator) standstill(ctx context.Context, box Box) (standstill, error) {
	leases, err := o.store.Instances(ctx, box, "")
	s := standstill{box: box, noLease: len(leases) == 0}
	if err != nil || s.noLease || box == Published {
		return s, err
	}
	w, err := o.readWaits(ctx)
	if err == nil && reportAll(w.instances, leases) {
		s.instances = w.instances
		s.pauses = w.pauses
	}
	return s, err
}

func reportAll(instances []Instance, leases []storage.Instance) bool {
	reports := map[string]int{}
	for _, in := range WithoutSilent(instances) {
		for _, version := range append([]string{in.Version}, in.AlsoVersions...) {
			reports[version]++
		}
	}
	for _, lease := range leases {
		reports[lease.Version]--
		if reports[lease.Version] < 0 {
			return false
		}
	}
	return true
}

func (s standstill) covers(row *storage.Row) bool {
	switch {
	case s.box == Published: // an owner may have sent it, and an inbox would drop its repetition
		return s.noLease && row.Owner == 0
	case s.noLease:
		return true
	}
	id := SubscriptionID{Group: row.Group, Subscriber: row.Subscriber}
	return len(s.instances) > 0 && !slices.ContainsFunc(s.instances, func(in Instance) bool {
		return in.Has(id) && !s.hasStopped(in, id)
	})
}

// hasStopped reports whether an instance has followed a pause that still lasts, and has finished its attempts.
func (s standstill) hasStopped(in Instance, id SubscriptionID) bool {
	reportedSince := func(paused SubscriptionID) bool {
		p, stored := s.pauses[paused]
		return stored && !in.ReportedAt.Before(p.Since)
	}
	paused := slices.Contains(in.Paused, id.Group) && reportedSince(SubscriptionID{Group: id.Group}) ||
		slices.Contains(in.PausedSubscriptions, id) && reportedSince(id)
	running := slices.ContainsFunc(in.Running, func(r Running) bool { return r.Group == id.Group && r.Subscriber == id.Subscriber })
	state, _ := in.State(id) // Running is limited
	return paused && !running && state.Busy == 0
}

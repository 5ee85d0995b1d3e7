package simulation

import (
	"context"
	"slices"
	"time"

	"github.com/capbus/gocap/storage"
)

// slack covers the polls between the stages of a message.
const slack = 5 * pollInterval

// recovered returns when the engine must have recovered from the disturbances that began before t.
func (w *world) recovered(t time.Duration) (at time.Duration) {
	for _, d := range w.disturbances {
		if d.start > t {
			continue
		}
		recovery := slack
		switch d.kind {
		case crash, restart, databaseOutage: // A lease expires, or a new process waits as long to run suspects.
			recovery += w.lease
		case brokerOutage, failingCalls: // The backoff has grown with the outage.
			recovery += d.end - d.start
		case missingSubscription: // The scan for unmatched rows has this interval.
			recovery += 4 * w.lease
		case pause:
		}
		at = max(at, d.end+recovery)
	}
	return at
}

// checkArrivalTimes verifies that messages reach the inbox promptly. Only a subscription without
// a limit may hold up its group, and only when a backlog limit is low.
func (w *world) checkArrivalTimes(rows []*storage.Row) {
	for _, row := range rows {
		d := w.deliveryOfRow(row.Record)
		if d == nil {
			continue
		}
		arrived := w.timeOf(row.AddedAt)
		from := max(w.publications[d.msg.number].due, w.recovered(arrived))
		if d.reruns > 0 {
			from = max(from, w.publications[d.msg.number].republished)
		}
		deadline := from + slack + time.Duration(len(w.messages))*w.sendTime
		for _, s := range w.subscriptions {
			if arrived > deadline && !s.limited() {
				deadline += w.busyTime(s, from) + w.gatheringTime(s, from)
			}
		}
		if arrived > deadline {
			w.violateFor(d, lateArrival, "it reached the inbox at %v instead of by %v", arrived, deadline)
		}
	}
}

// checkEndTime verifies that a subscription and its siblings finish in about the time that their limits allow,
// counted from the last arrival, the last change by an operator and the last recovery.
func (w *world) checkEndTime(ctx context.Context, s *subscription) {
	family := w.withSiblings(s)
	var rows []*storage.Row
	for _, member := range family {
		rows = append(rows, w.list(ctx, storage.Filter{Box: storage.Inbox, Group: member.group, Subscriber: member.name})...)
	}
	var from, end time.Duration
	for _, row := range rows {
		from, end = max(from, w.timeOf(row.AddedAt)), max(end, w.timeOf(row.UpdatedAt))
		if d := w.deliveryOfRow(row.Record); d != nil {
			for _, at := range d.requeues {
				from = max(from, at)
			}
			for _, withdrawal := range d.withdrawals {
				from = max(from, withdrawal.end)
			}
		}
	}
	from = max(from, w.recovered(end))
	var work, retries, permits time.Duration
	for _, member := range family {
		work += w.busyTime(member, from) + w.gatheringTime(member, from)
		retries += w.retryTime(member, from)
		permits += w.permitTime(member, from)
	}
	allLimited := !slices.ContainsFunc(family, func(member *subscription) bool { return !member.limited() })
	for _, other := range w.subscriptions {
		if !slices.Contains(family, other) && other.group == s.group && !other.limited() && !allLimited { // They share workers.
			work += w.busyTime(other, from)
		}
	}
	crashes := filter(w.disturbances, func(d *disturbance) bool { return d.kind == crash })
	if w.longJobs && len(crashes) > 1 { // Rows that have seen two crashes run one at a time, and a job may be one of them.
		work += jobTime
	}
	if allowed := slack + (work+retries+permits)*5/4; end > from+allowed {
		w.violate(lateEnd, "%v ends at %v, but from %v on it needs only %v for work, %v for retries and %v for permits",
			s, end, from, work, retries, permits)
	}
}

// checkDefaultTimeout verifies the deadline of a call whose subscription has no Timeout. It doubles with each retry.
func (h *handler) checkDefaultTimeout(ctx context.Context, c *call) {
	if h.sub.timeout > 0 {
		return
	}
	deadline, _ := ctx.Deadline()
	left := time.Until(deadline)
	fits := func(e *entry) bool {
		limit := defaultTimeout << min(e.attempt-1, 10)
		return limit-time.Minute < left && left <= limit
	}
	// The rows of a shared transaction have one limit.
	if !slices.ContainsFunc(c.entries, fits) && (!h.sub.sharesTx() || left < defaultTimeout-time.Minute) {
		h.locked(func() { h.violate(wrongTimeout, "%v has %v left in attempt %d", c, left, c.entries[0].attempt) })
	}
}

// busyTime returns for how long at least one message of s was being handled, from a time on.
func (w *world) busyTime(s *subscription, from time.Duration) (total time.Duration) {
	for _, v := range w.visits[s] {
		if v.end > from {
			total += v.end - max(from, v.start)
			from = v.end
		}
	}
	return total
}

func (w *world) callsFrom(s *subscription, from time.Duration) []*call {
	return filter(w.calls[s], func(c *call) bool { return c.start >= from })
}

// gatheringTime returns how long batches may have waited to fill.
func (w *world) gatheringTime(s *subscription, from time.Duration) time.Duration {
	return time.Duration(min(1, len(w.callsFrom(s, from)))) * s.batchWait
}

// retryTime returns the sum of the waits after failures and snoozes.
func (w *world) retryTime(s *subscription, from time.Duration) (total time.Duration) {
	for _, o := range w.outcomes[s] {
		if wait := min(o.After, longestRetryWait) + pollInterval; o.at+wait >= from && (o.Kind == storage.Retry || o.Kind == storage.Postpone) {
			total += wait
		}
	}
	return total
}

// permitTime returns how long the rate limit delays the calls that were needed from a time on.
// A message that does not reach the user's function needs no permit.
func (w *world) permitTime(s *subscription, from time.Duration) time.Duration {
	if s.rate == 0 {
		return 0
	}
	calls := w.callsFrom(s, from)
	starts := len(calls)
	switch s.kind {
	case sagaCoordinator:
		starts = len(filter(w.visits[s], func(v *visit) bool { return v.start >= from }))
	case batchHandler:
		starts = min(starts, w.neededBatches(s, calls))
	default:
	}
	return time.Duration(starts/s.rate+2) * s.rateInterval
}

// neededBatches returns how many calls should have been enough for the messages of these calls.
func (w *world) neededBatches(s *subscription, calls []*call) int {
	if w.ordersKeys(s) || w.preventsSharing(s) {
		return len(calls)
	}
	repeats, fresh, size := 0, 0, s.size
	for _, c := range calls {
		// After a failure or a crash, the messages that were in the call run in smaller batches.
		if slices.ContainsFunc(c.entries, func(e *entry) bool { return len(e.visits) > 1 }) {
			repeats++
		} else {
			fresh += len(c.entries)
		}
		if w.maxInFlightBytes > 0 {
			const headerBytes = 500
			size = min(size, w.maxInFlightBytes/8/(c.entries[0].msg.padding+headerBytes))
		}
	}
	partial := w.instances // Each may be left with less than a batch.
	if w.tenantHeader {
		partial *= len(w.tenants)
	}
	return repeats + fresh/size + partial
}

// checkTakeover waits for the guaranteed time after a kill, and verifies that the process owns no
// due row for which another instance has capacity.
func (w *world) checkTakeover(ctx context.Context, killed *process) {
	wait := period{w.now(), w.now() + w.lease + 2*time.Second}
	w.sleepUntil(wait.end)
	w.mu.Lock()
	defer w.mu.Unlock()
	recent := filter(w.disturbances, func(d *disturbance) bool { return d.end+w.lease >= wait.start })
	if len(recent) > 2 { // The kill and its restart are two.
		return
	}
	for _, row := range slices.Concat(w.list(ctx, storage.Filter{Box: storage.Outbox}), w.list(ctx, storage.Filter{Box: storage.Inbox})) {
		if row.Final || row.Key != "" || row.DueIn > -2*time.Second || !slices.Contains(killed.owners, row.Owner) {
			continue
		}
		busy := slices.ContainsFunc(w.subscriptions, func(s *subscription) bool {
			return s.name == row.Subscriber && (s.limited() || s.breaker || s.batchWait > pollInterval) || s.group == row.Group && w.busyTime(s, wait.end-2*time.Second) > 0
		})
		deadlocked := row.Group == counterTopic && w.lockHolders > 0
		if !busy && !deadlocked && !w.waitsForJobs(ctx, row) {
			w.violate(lateTakeover, "at %v, a row of %s still belongs to the process that was killed at %v", wait.end, row.Topic, wait.start)
		}
	}
}

package operator

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/capbus/gocap/internal/schedule"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/transport"
)

// RunOutcome is what has become of a schedule's message. Beside the constants, it can be the name of a State.
type RunOutcome string

// The outcomes that are not states of an inbox message.
const (
	RunExpired  RunOutcome = "expired"
	RunReplaced RunOutcome = "replaced"
	RunNotSent  RunOutcome = "not sent"
	// RunSkipped stands for occurrences that were due while no instance ran, and were not published.
	RunSkipped RunOutcome = "skipped"
	// RunNotStored means that a subscriber is in view, but has not received the message or has deleted it.
	RunNotStored RunOutcome = "not in the inbox"
	// RunNotInView means that no database in view has the message or a running subscriber with an inbox.
	RunNotInView RunOutcome = "consumer's database not in view"
	// RunUnknown replaces RunNotInView while the database of a possible consumer is unavailable.
	RunUnknown RunOutcome = "unknown"
)

// ScheduleRun is the result of one message of a schedule in one subscription.
type ScheduleRun struct {
	Time      time.Time  `json:"time"` // for which it was scheduled
	MessageID string     `json:"message_id"`
	Outcome   RunOutcome `json:"outcome"`
	// Duration is that of the last attempt. If no attempt is recorded, it is the time from the
	// message's arrival to its success, or 0.
	Duration time.Duration `json:"duration,omitempty"`
	// Skipped is the number of occurrences from Time on if the outcome is RunSkipped, or 0 if that is unknown.
	Skipped int `json:"skipped,omitempty"`
	// Message is the inbox message, or else the outbox message. It is nil if neither is stored.
	Message *Message `json:"message,omitempty"`
}

// ScheduleHistory is a schedule with its recent runs, newest first.
type ScheduleHistory struct {
	Schedule

	Runs []ScheduleRun `json:"runs,omitempty"`
}

// Failing reports whether the newest occurrence that has had an attempt is failed or retrying in any
// subscription, or has expired after failed attempts. It is also true if runs have expired and none has
// succeeded. Occurrences before one that is no longer stored do not count, because successes are deleted first.
// Neither do messages that an operator has given up or erased.
func (h ScheduleHistory) Failing() bool {
	succeeded, expired := "", false
	for _, r := range h.Runs {
		switch m := r.Message; {
		case r.Outcome == RunSkipped, m != nil && m.withdrawn():
		case succeeded != "" && r.MessageID != succeeded:
			return false
		case m == nil || r.Outcome == RunNotStored || r.Outcome == RunNotInView || r.Outcome == RunUnknown:
			return expired
		case m.State == Failed || m.State == Retrying || m.Expired && m.Attempts > 0:
			return true
		case r.Outcome == RunOutcome(Succeeded.String()):
			succeeded = r.MessageID
		case m.Expired:
			expired = true
		}
	}
	return expired && succeeded == ""
}

// ScheduleHistories returns the schedules with their last seven occurrences, and the skipped ones between those. A name that is not empty
// selects the schedules that have it. It looks for the outcomes in the inboxes of consumers, which
// should include this operator, and returns the errors of those that it could not read.
func (o *Operator) ScheduleHistories(ctx context.Context, name string, consumers Services) ([]ScheduleHistory, []ServiceError, error) {
	list, err := o.publishedRuns(ctx, name)
	if err != nil && !errors.Is(err, storage.ErrNoSchedules) {
		return nil, nil, fmt.Errorf("operator: list the runs of schedules: %w", err)
	} else if len(list) == 0 {
		return nil, nil, nil
	}
	inboxes, failed := Each(ctx, consumers, func(ctx context.Context, o *Operator) (receivedRuns, error) { return o.receivedRuns(ctx, list) })
	for i, h := range list {
		list[i].Runs = nil
		for _, published := range h.Runs {
			var runs []ScheduleRun
			for _, inbox := range inboxes {
				runs = append(runs, inbox.byMessage[published.MessageID]...)
				if published.Outcome == RunNotInView && inbox.subscribes(h.Topic) {
					published.Outcome = RunNotStored
				}
			}
			if published.Outcome == RunNotInView && len(failed) > 0 {
				published.Outcome = RunUnknown
			}
			if len(runs) == 0 {
				runs = append(runs, published)
			}
			list[i].Runs = append(list[i].Runs, runs...)
		}
	}
	return list, failed, nil
}

// publishedRuns returns the runs as far as the outbox shows them.
func (o *Operator) publishedRuns(ctx context.Context, name string) (list []ScheduleHistory, err error) {
	schedules, states, err := o.readSchedules(ctx)
	for i, s := range schedules {
		if name != "" && s.Name != name {
			continue
		}
		runs, err := o.sentRuns(ctx, states[i].Runs())
		if err != nil {
			return nil, err
		}
		for _, gap := range states[i].Skipped() {
			runs = append(runs, ScheduleRun{Time: gap.From, Outcome: RunSkipped, Skipped: gap.Count})
		}
		slices.SortStableFunc(runs, func(a, b ScheduleRun) int { return b.Time.Compare(a.Time) })
		list = append(list, ScheduleHistory{s, runs})
	}
	return list, err
}

func (o *Operator) sentRuns(ctx context.Context, recent []schedule.Run) (runs []ScheduleRun, err error) {
	f := Filter{Box: Published}
	for _, r := range slices.Backward(recent) {
		id, _ := storage.ParseID(r.ID) // a damaged one finds nothing
		f.IDs = append(f.IDs, id)
		runs = append(runs, ScheduleRun{Time: r.At, MessageID: r.ID, Outcome: RunNotInView})
	}
	if len(runs) == 0 {
		return nil, nil
	}
	l, err := o.List(ctx, f, Page{})
	for i, r := range runs {
		if j := slices.IndexFunc(l.Messages, func(m *Message) bool { return m.ID == r.MessageID }); j >= 0 {
			runs[i].Message = l.Messages[j]
			if l.Messages[j].State != Succeeded {
				runs[i].Outcome = RunNotSent
			}
		}
	}
	return runs, err
}

// receivedRuns is what one inbox knows of the runs.
type receivedRuns struct {
	byMessage map[string][]ScheduleRun
	instances []Instance
}

func (r receivedRuns) subscribes(topic string) bool {
	return slices.ContainsFunc(r.instances, func(in Instance) bool {
		return slices.ContainsFunc(in.Subscriptions, func(s Subscription) bool {
			return !s.BrokerRetry && !s.forwardsToShards() && transport.Match(s.Topic, topic)
		})
	})
}

func (o *Operator) receivedRuns(ctx context.Context, list []ScheduleHistory) (found receivedRuns, err error) {
	found.byMessage = map[string][]ScheduleRun{}
	for _, h := range list {
		for _, run := range h.Runs {
			if run.Outcome == RunSkipped {
				continue
			}
			l, err := o.List(ctx, Filter{Box: Received, MessageID: run.MessageID}, Page{})
			if err != nil {
				return found, err
			}
			var runs []ScheduleRun
			for _, m := range slices.DeleteFunc(l.Messages, (*Message).wasForwarded) {
				runs = append(runs, o.runOf(ctx, run.Time, m))
			}
			found.byMessage[run.MessageID] = runs
		}
	}
	found.instances, err = o.Instances(ctx)
	return found, err
}

func (o *Operator) runOf(ctx context.Context, at time.Time, m *Message) ScheduleRun {
	run := ScheduleRun{Time: at, MessageID: m.MessageID, Outcome: RunOutcome(m.State.String()), Message: m}
	if m.Expired {
		run.Outcome = RunExpired
	} else if m.Replaced {
		run.Outcome = RunReplaced
	} else if attempts, _ := o.Attempts(ctx, m); len(attempts) > 0 { // the outcome is of use without them
		run.Duration = attempts[0].Duration
	} else if m.State == Succeeded {
		run.Duration = m.SucceededAt.Sub(m.AddedAt)
	}
	return run
}

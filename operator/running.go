package operator

import (
	"context"
	"slices"
	"time"
)

// MarkRunning sets Running in those messages that are being sent or handled. It ignores the messages of other services.
// Instances report their attempts every five seconds, so a message without the mark may be running too.
func (o *Operator) MarkRunning(ctx context.Context, messages ...*Message) error {
	if !slices.ContainsFunc(messages, o.mayBeRunning) {
		return nil
	}
	instances, err := o.Instances(ctx)
	o.markRunning(instances, messages)
	return err
}

func (o *Operator) mayBeRunning(m *Message) bool {
	due := !m.Finished() && !m.Held && time.Until(m.DueAt) <= 0
	return due && m.OwnerLiving && m.Service == o.service
}

func (o *Operator) markRunning(instances []Instance, messages []*Message) {
	for _, m := range messages {
		if o.mayBeRunning(m) {
			m.Running = slices.ContainsFunc(instances, func(in Instance) bool {
				_, found := in.runningSince(m)
				return found
			})
		}
	}
}

// runningSince returns the start of the reported attempt of a message, unless the message shows that it has failed since.
func (in Instance) runningSince(m *Message) (since time.Time, found bool) {
	if i := slices.IndexFunc(in.Running, func(r Running) bool { return r.ID == m.ID }); i >= 0 {
		since = in.Running[i].Since
	} else if i := slices.IndexFunc(in.RunningRows, func(r RunningRows) bool { return slices.Contains(r.IDs, m.ID) }); i >= 0 {
		since = in.RunningRows[i].Since
	} else {
		return time.Time{}, false
	}
	failedSince := m.State == Retrying && since.Before(m.FailedAt)
	return since, !failedSince
}

package operator

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/capbus/gocap/storage"
)

// MarkRunning sets Running in those messages that are being sent or handled. It ignores the messages of other services.
// An instance reports at most MaxRunning attempts every five seconds, so a message without the mark may be running too.
func (o *Operator) MarkRunning(ctx context.Context, messages ...*Message) error {
	if !slices.ContainsFunc(messages, o.mayBeRunning) {
		return nil
	}
	instances, err := o.Instances(ctx)
	if err != nil {
		return err
	}
	return o.markRunning(ctx, instances, messages)
}

func (o *Operator) mayBeRunning(m *Message) bool {
	due := m.ExpiresAt.IsZero() && !m.Held && time.Until(m.DueAt) <= 0
	return due && m.OwnerLiving && m.Service == o.service
}

func (o *Operator) markRunning(ctx context.Context, instances []Instance, messages []*Message) error {
	current := map[string]bool{} // by version
	for _, m := range messages {
		if !o.mayBeRunning(m) {
			continue
		}
		if _, _, listed := findAttempt(instances, m); !listed {
			continue
		}
		if _, known := current[m.Version]; !known {
			var err error
			if current[m.Version], err = o.reportsAreCurrent(ctx, instances, m.Version); err != nil {
				return fmt.Errorf("operator: running messages: %w", err)
			}
		}
		m.Running = current[m.Version]
	}
	return nil
}

// reportsAreCurrent is false while a report may be that of a crashed instance; see waitingRow.candidates.
func (o *Operator) reportsAreCurrent(ctx context.Context, instances []Instance, version string) (bool, error) {
	lister, ok := storage.As[storage.InstanceLister](o.storage)
	if !ok {
		return true, nil
	}
	leases, err := lister.Instances(ctx, Received, version)
	return len(leases) == len(ofVersion(instances, version)), err
}

func ofVersion(instances []Instance, version string) []Instance {
	return slices.DeleteFunc(slices.Clone(instances), func(in Instance) bool {
		return in.Version != version && !slices.Contains(in.AlsoVersions, version)
	})
}

// findAttempt returns the reported attempt of a message, unless the message shows that it has failed since.
func findAttempt(instances []Instance, m *Message) (_ Instance, _ Running, found bool) {
	for _, in := range instances {
		for _, attempt := range in.Running {
			failedSince := m.State == Retrying && attempt.Since.Before(m.FailedAt)
			if attempt.ID == m.ID && !failedSince {
				return in, attempt, true
			}
		}
	}
	return Instance{}, Running{}, false
}

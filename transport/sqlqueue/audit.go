package sqlqueue

import (
	"context"

	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/internal/broker"
)

var _ transport.Auditor = (*Transport)(nil)

// Audit implements transport.Auditor. Its losses are the groups that had disappeared when they were
// declared again. It does not use the database.
func (t *Transport) Audit(context.Context) transport.Findings {
	return transport.Findings{Losses: t.auditor.Losses()}
}

// reportIfRecreated reports a loss if a group's ID has changed since this transport last declared it.
// IDs are never reused, so this also notices a group that another instance has created again.
func (t *Transport) reportIfRecreated(ctx context.Context, group string, id int64) {
	previous, declared := t.groupIDs.Swap(groupKey{t.version, group}, id)
	if declared && previous != id {
		t.reportDisappeared(ctx, group)
	}
}

func (t *Transport) reportDisappeared(ctx context.Context, group string) {
	t.auditor.Lost(ctx, "group %s disappeared from the queue's tables and was created again, so it lacks what was queued and what was sent meanwhile; %s",
		group, broker.ResendAdvice)
}

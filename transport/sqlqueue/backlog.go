package sqlqueue

import (
	"context"

	"github.com/capbus/gocap/transport"
)

var _ transport.BacklogCounter = (*Transport)(nil)

// maxBacklog bounds the index entries that Backlog reads.
const maxBacklog = 100_000

// Backlog implements transport.BacklogCounter. It counts the group's deliveries, up to 100,000, in
// one statement that takes no lock.
func (t *Transport) Backlog(ctx context.Context, src transport.Source) (int, error) {
	ctx, cancel := t.untilClosed(ctx)
	defer cancel()
	if err := t.ready(ctx); err != nil {
		return 0, err
	}
	query, args := t.dialect.bind(`SELECT COUNT(*) FROM (SELECT 1 AS one FROM `+t.tables.deliveries+
		` WHERE group_id = (SELECT id FROM `+t.tables.groups+` WHERE version = ? AND name = ?) ORDER BY seq LIMIT ?) d`, []any{t.version, src.Group, maxBacklog})
	counts, err := t.column(ctx, query, args...)
	if err != nil {
		return 0, t.classify(err)
	}
	return int(counts[0]), nil
}

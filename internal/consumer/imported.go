package consumer

import (
	"context"
	"log/slog"

	"github.com/capbus/gocap/internal/wire"
	"github.com/capbus/gocap/storage"
)

// maxImportedNotes is how many dropped redeliveries Health lists. All are logged.
const maxImportedNotes = 20

// mayHaveImports saves a service that has imported nothing one query for each duplicate.
func (c *Consumer) mayHaveImports(ctx context.Context) bool {
	if c.store.metadata == nil || c.store.operator == nil {
		return false
	}
	ctx, cancel := context.WithTimeout(ctx, acceptTimeout)
	defer cancel()
	notes, err := c.store.metadata.Entries(ctx, storage.EntryQuery{Kind: wire.ImportedMarks, Limit: 1})
	return err != nil || len(notes) > 0
}

func isImportedMark(rec *storage.Record) bool {
	return rec != nil && rec.Status == storage.Succeeded && message(rec).Headers[wire.HeaderImportedMark] == rec.ID.String()
}

// reportImported reports a message that CAP has stored as succeeded, but has not acknowledged. Only
// its effects show whether the acknowledgement was lost or the handler was cancelled.
func (c *Consumer) reportImported(ctx context.Context, mark *storage.Record) {
	const msg = "a message that .NET CAP had marked as succeeded was delivered again and dropped; " +
		"CAP may have cancelled its handler, so replay it if its effects are missing"
	attrs := []slog.Attr{
		slog.String("group", mark.Group), slog.String("topic", mark.Topic), slog.String("msg_id", mark.MessageID),
		slog.String("command", "gocap replay "+mark.ID.String()),
	}
	c.cfg.Log.Log.LogAttrs(ctx, slog.LevelError, msg, append(attrs, c.cfg.Log.Tenant(mark.Headers))...) // not rate limited, because each id is needed
	if c.cfg.Advice != nil && c.importedNotes.Add(1) <= maxImportedNotes {
		c.cfg.Advice.Keep(msg, attrs...)
	}
}

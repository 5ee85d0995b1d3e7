package engine

import (
	"context"
	"log/slog"

	"github.com/capbus/gocap/storage"
)

// countRecovered counts those of the rows just taken over whose owner has crashed. Rows that a clean stop has
// released, and unowned rows, are routine.
func (r *Renewer) countRecovered(recs []*storage.Record) {
	for _, rec := range recs {
		if rec.Takeovers > 0 {
			r.recovered.Add(1)
		}
	}
}

// logRecovered is called for each heartbeat, so that the many polls of one takeover share a line.
func (r *Renewer) logRecovered(ctx context.Context) {
	if n := r.recovered.Swap(0); n > 0 {
		r.log.Log.LogAttrs(ctx, slog.LevelInfo, "took over messages of an instance that has crashed or lost its lease",
			slog.String("box", r.inst.Box.String()), slog.Int64("messages", n))
	}
}

package simulation

import (
	"bytes"
	"context"
	"log/slog"
	"slices"
	"time"
)

// checkHealth verifies that every bus reports itself healthy once all work has ended.
func (w *world) checkHealth(ctx context.Context) {
	var processes []*process
	w.locked(func() { processes = slices.Clone(w.current) })
	deadline := w.now() + 3*time.Minute // A circuit breaker without messages closes after two.
	for _, p := range processes {
		for health := p.bus.Health(ctx); !health.OK; health = p.bus.Health(ctx) {
			if w.now() > deadline {
				w.violate(wrongHealth, "instance %d is idle, but reports %q", p.instance, health.Reasons)
				break
			}
			time.Sleep(5 * time.Second)
		}
	}
}

// checkOutageIsReported verifies that a bus does not report itself healthy during an outage.
func (w *world) checkOutageIsReported(ctx context.Context) {
	var p *process
	w.locked(func() { p = w.current[0] })
	if p.bus.Health(ctx).OK {
		w.violate(wrongHealth, "instance %d reports no problem in an outage, at %v", p.instance, w.now())
	}
}

func (p *process) logger() *slog.Logger { return slog.New(slog.NewTextHandler(logChecker{p}, nil)) }

// logChecker looks for bodies and header values in log lines, and adds the lines to the timeline.
type logChecker struct{ *process }

func (c logChecker) Write(line []byte) (int, error) {
	if bytes.Contains(line, []byte(secret)) {
		c.violate(leakedSecret, "instance %d logs %s", c.instance, line)
	}
	if _, text, _ := bytes.Cut(bytes.TrimSpace(line), []byte(" ")); !c.dead.Load() {
		c.tracef("instance %d: %.300s", c.instance, text)
	}
	return len(line), nil
}

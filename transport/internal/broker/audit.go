package broker

import (
	"context"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/capbus/gocap/transport"
)

// lossVisible is how long a loss is reported after it was last detected.
const lossVisible = time.Hour

// Auditor remembers losses, and limits how often a broker is inspected.
type Auditor struct {
	Logger   *slog.Logger
	Interval time.Duration // between inspections

	mu        sync.Mutex
	losses    map[string]time.Time
	risks     []string
	inspected time.Time
}

// Lost records and logs a loss. Equal descriptions count as one.
func (a *Auditor) Lost(ctx context.Context, format string, args ...any) {
	text := fmt.Sprintf(format, args...)
	a.mu.Lock()
	if a.losses == nil {
		a.losses = map[string]time.Time{}
	}
	known := time.Since(a.losses[text]) < lossVisible
	a.losses[text] = time.Now()
	a.mu.Unlock()
	if !known {
		a.Logger.ErrorContext(ctx, "the broker has dropped messages", slog.String("detail", text))
	}
}

// Audit returns the recent losses and the risks that inspect has found.
func (a *Auditor) Audit(ctx context.Context, inspect func(context.Context) ([]string, error)) transport.Findings {
	a.mu.Lock()
	risks, inspected := a.risks, a.inspected
	a.mu.Unlock()
	if time.Since(inspected) >= a.Interval {
		ctx, cancel := context.WithTimeout(ctx, 2*time.Second) // Health waits for three
		defer cancel()
		var err error
		if risks, err = inspect(ctx); err != nil {
			risks = append(risks, "the broker's durability could not be checked: "+err.Error())
		}
		inspected = time.Now()
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.risks, a.inspected = risks, inspected
	maps.DeleteFunc(a.losses, func(_ string, at time.Time) bool { return time.Since(at) >= lossVisible })
	return transport.Findings{Risks: slices.Clone(risks), Losses: slices.Sorted(maps.Keys(a.losses))}
}

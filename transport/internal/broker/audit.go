package broker

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"

	"github.com/capbus/gocap/transport"
)

const (
	// LossVisible is how long a loss is reported after it was last detected.
	LossVisible = time.Hour
	// maxLosses limits the losses that one audit lists. The log has all.
	maxLosses = 20
	// ResendAdvice ends the description of a loss with the commands of the runbook in docs/operating.md.
	ResendAdvice = "list the missing messages with gocap reconcile, and send them again with gocap replay"
)

// Auditor remembers losses, and limits how often a broker is inspected.
type Auditor struct {
	Logger   *slog.Logger
	Interval time.Duration // between inspections

	mu        sync.Mutex
	losses    map[string]loss
	risks     []string
	inspected time.Time
	exceeded  time.Duration // the time limit of the last inspection, if it has reached it
	settings  sync.Map      // the transport.Setting of each text that Setting or Settings has marked
}

type loss struct {
	text             string
	detected, logged time.Time
}

// Lost records and logs a loss. Equal descriptions count as one.
func (a *Auditor) Lost(ctx context.Context, format string, args ...any) {
	text := fmt.Sprintf(format, args...)
	a.LostMore(ctx, text, text)
}

// LostMore records a loss that can grow: its description replaces the previous one with the same
// key, and is logged at most once in an Interval.
func (a *Auditor) LostMore(ctx context.Context, key, text string) {
	a.mu.Lock()
	if a.losses == nil {
		a.losses = map[string]loss{}
	}
	l := a.losses[key]
	news := time.Since(l.detected) >= LossVisible || text != l.text && time.Since(l.logged) >= a.Interval
	l.text = text
	l.detected = time.Now()
	if news {
		l.logged = l.detected
	}
	a.losses[key] = l
	a.mu.Unlock()
	if news {
		a.Logger.ErrorContext(ctx, "the broker has dropped messages", slog.String("detail", text))
	}
}

// Audit returns the recent losses and the risks that inspect has found. An inspection may take two
// thirds of the time until the deadline of ctx, or two seconds if there is none.
func (a *Auditor) Audit(ctx context.Context, inspect func(context.Context) ([]string, error)) transport.Findings {
	limit := 2 * time.Second
	if deadline, ok := ctx.Deadline(); ok {
		limit = time.Until(deadline) / 3 * 2
	}
	a.mu.Lock()
	// What Health had no time to finish must not stand for the audit in the background.
	due := time.Since(a.inspected) >= a.Interval || a.exceeded > 0 && limit > 2*a.exceeded
	a.mu.Unlock()
	if due {
		a.refresh(ctx, limit, inspect)
	}
	losses := a.Losses()
	a.mu.Lock()
	defer a.mu.Unlock()
	found := transport.Findings{Risks: slices.Clone(a.risks), Losses: losses, Details: map[string]transport.Setting{}}
	for _, risk := range a.risks {
		if setting, ok := a.settings.Load(risk); ok {
			found.Settings = append(found.Settings, risk)
			found.Details[risk] = setting.(transport.Setting)
		}
	}
	return found
}

// Losses returns the recent losses, without an inspection.
func (a *Auditor) Losses() []string {
	a.mu.Lock()
	defer a.mu.Unlock()
	maps.DeleteFunc(a.losses, func(_ string, l loss) bool { return time.Since(l.detected) >= LossVisible })
	var losses []string
	for _, l := range a.losses {
		losses = append(losses, l.text)
	}
	slices.Sort(losses)
	if more := len(losses) - maxLosses; more > 0 {
		losses = append(losses[:maxLosses], fmt.Sprintf("the log describes %d more losses", more))
	}
	return losses
}

// Settings marks risks of an inspection as transport.Findings.Settings, and returns them.
func (a *Auditor) Settings(risks ...string) []string {
	for _, risk := range risks {
		a.settings.LoadOrStore(risk, transport.Setting{})
	}
	return risks
}

// Setting marks a risk as a standing setting with these details, and returns the risk.
func (a *Auditor) Setting(risk string, details transport.Setting) string {
	a.settings.Store(risk, details)
	return risk
}

func (a *Auditor) refresh(ctx context.Context, limit time.Duration, inspect func(context.Context) ([]string, error)) {
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	risks, err := inspect(ctx)
	if errors.Is(ctx.Err(), context.Canceled) { // a stop says nothing about the broker
		return
	}
	if errors.Is(err, context.DeadlineExceeded) { // the last request differs each time, and would make the risk look new
		err = context.DeadlineExceeded
	}
	if err != nil {
		risks = append(risks, "the broker's durability could not be checked: "+err.Error())
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	a.risks = risks
	a.inspected = time.Now()
	a.exceeded = 0
	if ctx.Err() != nil {
		a.exceeded = limit
	}
}

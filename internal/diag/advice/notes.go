package advice

import (
	"cmp"
	"context"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"sync"
	"time"
)

// These limit the subjects of each message, because topics may be generated. The subjects of warnings that
// expire are subscriptions and findings of audits, of which a large service has many.
const maxPermanent, maxExpiring = 100, 1000

// Warning is identified by its Message and Subject.
type Warning struct {
	Message, Subject string
	// Text is what All returns. Without one, the warning is only remembered as logged.
	Text string
	// For is how long the warning lasts after it was last added. Zero means for ever.
	For time.Duration
}

type entry struct {
	Warning

	number int // in the order of arrival
	seen   time.Time
}

func (e entry) expired() bool { return e.For > 0 && time.Since(e.seen) >= e.For }

// Notes decides whether a warning is new, and keeps it for Health. It is safe for concurrent use.
type Notes struct {
	Log *slog.Logger

	mu      sync.Mutex
	entries map[string]map[string]entry // by message and subject
	added   int
}

// Warn adds a permanent warning, and logs it once.
func (n *Notes) Warn(msg string, attrs ...slog.Attr) {
	if n.Add(permanent(msg, attrs)) {
		args := make([]any, len(attrs))
		for i, a := range attrs {
			args[i] = a
		}
		n.Log.Warn(msg, args...)
	}
}

// LogOnce logs a warning once for its attrs, and does not list it.
func (n *Notes) LogOnce(ctx context.Context, msg string, attrs ...slog.Attr) {
	if n.Add(Warning{Message: msg, Subject: fmt.Sprint(attrs)}) {
		n.Log.LogAttrs(ctx, slog.LevelWarn, msg, attrs...)
	}
}

// Keep adds a permanent warning that the caller has logged.
func (n *Notes) Keep(msg string, attrs ...slog.Attr) { n.Add(permanent(msg, attrs)) }

func permanent(msg string, attrs []slog.Attr) Warning {
	if len(attrs) == 0 {
		return Warning{Message: msg, Text: msg}
	}
	subject := fmt.Sprint(attrs)
	return Warning{Message: msg, Subject: subject, Text: msg + " " + subject}
}

// Add adds or renews a warning. It reports whether the warning is new, so that the caller should log it.
func (n *Notes) Add(w Warning) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	if n.entries == nil {
		n.entries = map[string]map[string]entry{}
	}
	if n.entries[w.Message] == nil {
		n.entries[w.Message] = map[string]entry{}
	}
	subjects, limit := n.entries[w.Message], maxPermanent
	if known, ok := subjects[w.Subject]; ok && !known.expired() {
		subjects[w.Subject] = entry{w, known.number, time.Now()}
		return false
	}
	if w.For > 0 {
		maps.DeleteFunc(subjects, func(_ string, e entry) bool { return e.expired() })
		limit = maxExpiring
	}
	if len(subjects) >= limit {
		return false
	}
	n.added++
	subjects[w.Subject] = entry{w, n.added, time.Now()}
	return true
}

// Remove ends a warning before it expires.
func (n *Notes) Remove(msg, subject string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	delete(n.entries[msg], subject)
}

// All returns the texts of the active warnings. Those that expire come first, because they describe the present.
func (n *Notes) All() (texts []string) {
	n.mu.Lock()
	defer n.mu.Unlock()
	var active []entry
	for _, subjects := range n.entries {
		for _, e := range subjects {
			if e.Text != "" && !e.expired() {
				active = append(active, e)
			}
		}
	}
	slices.SortFunc(active, func(a, b entry) int { return cmp.Or(cmp.Compare(b.For, a.For), a.number-b.number) })
	for _, e := range active {
		texts = append(texts, e.Text)
	}
	return texts
}

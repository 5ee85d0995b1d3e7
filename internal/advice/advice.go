// Package advice reports usage that is valid, but almost certainly a mistake.
package advice

import (
	"fmt"
	"log/slog"
	"reflect"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/capbus/gocap/internal/jsonbody"
)

// maxNotes bounds memory, because topics may be generated.
const maxNotes = 100

// Notes logs each warning once, and keeps it for Health. It is safe for concurrent use.
type Notes struct {
	Log *slog.Logger

	mu    sync.Mutex
	texts []string
}

// Warn adds a warning.
func (n *Notes) Warn(msg string, attrs ...slog.Attr) {
	if n.add(noteOf(msg, attrs)) {
		args := make([]any, len(attrs))
		for i, a := range attrs {
			args[i] = a
		}
		n.Log.Warn(msg, args...)
	}
}

// Keep adds a warning that the caller has logged.
func (n *Notes) Keep(msg string, attrs ...slog.Attr) { n.add(noteOf(msg, attrs)) }

func noteOf(msg string, attrs []slog.Attr) string {
	if len(attrs) == 0 {
		return msg
	}
	return fmt.Sprint(msg, " ", attrs)
}

func (n *Notes) add(text string) bool {
	n.mu.Lock()
	defer n.mu.Unlock()
	if len(n.texts) >= maxNotes || slices.Contains(n.texts, text) {
		return false
	}
	n.texts = append(n.texts, text)
	return true
}

// All returns the warnings so far.
func (n *Notes) All() []string {
	n.mu.Lock()
	defer n.mu.Unlock()
	return slices.Clone(n.texts)
}

// Duration warns of a number of seconds that was written without a unit. Up to three
// years of seconds are less than 100 ms, and hardly ever whole milliseconds.
func (n *Notes) Duration(setting string, d time.Duration) {
	if d > 0 && d < 100*time.Millisecond && d%time.Millisecond != 0 {
		n.Warn("a duration without a unit is in nanoseconds", slog.String("setting", setting),
			slog.Duration("value", d), slog.String("write", fmt.Sprintf("%d * time.Second", int64(d))))
	}
}

// Name warns of a topic or group that differs invisibly from the one that was meant.
func (n *Notes) Name(setting, name string) {
	if strings.TrimSpace(name) != name {
		n.Warn("a name starts or ends with white space, which is part of the name; remove it", slog.String("setting", setting))
	}
}

// MessageType warns of a struct that JSON can neither read nor fill.
func (n *Notes) MessageType(t reflect.Type) {
	t = jsonbody.Indirect(t)
	if t == nil || t.Kind() != reflect.Struct || jsonbody.DecodesItself(t) || jsonbody.EncodesItself(t) {
		return
	}
	hidden := func(f reflect.StructField) bool { return !f.IsExported() && !f.Anonymous && f.Name != "_" }
	if len(jsonbody.Fields(t)) == 0 && slices.ContainsFunc(reflect.VisibleFields(t), hidden) {
		n.Warn("a message struct has no exported fields, so its messages are empty; start the field names with a capital letter",
			slog.String("type", t.String()))
	}
}

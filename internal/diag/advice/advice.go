// Package advice keeps the warnings of a bus, and reports usage that is valid, but almost certainly a mistake.
package advice

import (
	"fmt"
	"log/slog"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/capbus/gocap/internal/message/jsonbody"
)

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

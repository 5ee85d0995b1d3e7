// Package clip truncates application text for errors and logs.
package clip

import (
	"context"
	"fmt"
	"log/slog"
	"unicode/utf8"
)

// MaxValue is the limit for one value in a log line or a health report.
const MaxValue = 4096

// Text cuts s to at most limit bytes at a rune boundary, and then notes its length.
func Text(s string, limit int) string {
	if len(s) <= limit {
		return s
	}
	for limit > 0 && !utf8.RuneStart(s[limit]) {
		limit--
	}
	return fmt.Sprintf("%s… (%d bytes)", s[:limit], len(s))
}

// Error truncates the text of err. errors.Is and errors.As still find err.
func Error(err error) error {
	if text := fmt.Sprint(err); len(text) > MaxValue {
		return &clipped{Text(text, MaxValue), err}
	}
	return err
}

type clipped struct {
	text  string
	cause error
}

func (c *clipped) Error() string { return c.text }
func (c *clipped) Unwrap() error { return c.cause }

// Logger returns a logger that truncates the values of each record, except stack traces.
func Logger(log *slog.Logger) *slog.Logger { return slog.New(handler{log.Handler()}) }

type handler struct{ slog.Handler }

func (h handler) WithAttrs(attrs []slog.Attr) slog.Handler {
	return handler{h.Handler.WithAttrs(attrs)}
}

func (h handler) WithGroup(name string) slog.Handler { return handler{h.Handler.WithGroup(name)} }

func (h handler) Handle(ctx context.Context, r slog.Record) error {
	short := slog.NewRecord(r.Time, r.Level, r.Message, r.PC)
	for a := range r.Attrs {
		a.Value = a.Value.Resolve()
		if text := a.Value.String(); len(text) > MaxValue && a.Key != "stack" {
			a.Value = slog.StringValue(Text(text, MaxValue))
		}
		short.AddAttrs(a)
	}
	return h.Handler.Handle(ctx, short)
}

package safeerr

import (
	"errors"
	"fmt"
	"runtime"
	"strings"
)

type panicked struct {
	error

	site string
}

func (p *panicked) Unwrap() error { return p.error }

// WithPanicSite adds to err where the current panic has happened, without changing its text. The
// deferred function that has recovered must call it. If a panic was recovered and raised again,
// the site is that of the first.
func WithPanicSite(err error) error {
	var pcs [256]uintptr
	frames, p := runtime.CallersFrames(pcs[:runtime.Callers(2, pcs[:])]), &panicked{error: err}
	for more, next := true, false; more; {
		var f runtime.Frame
		f, more = frames.Next()
		switch {
		case f.Function == "runtime.gopanic":
			next = true
		case next && !strings.HasPrefix(f.Function, "runtime.") && !strings.HasPrefix(f.Function, "internal/"):
			p.site = fmt.Sprintf("%s (%s:%d)", f.Function, f.File, f.Line)
			next = false
		}
	}
	return p
}

// PanicSite returns the function, file and line that WithPanicSite has added, or "".
func PanicSite(err error) string {
	if p, ok := errors.AsType[*panicked](err); ok {
		return p.site
	}
	return ""
}

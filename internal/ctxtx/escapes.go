package ctxtx

import (
	"context"
	"fmt"
	"log/slog"
	"runtime"
	"slices"
	"strings"
	"sync"

	"github.com/capbus/gocap/internal/advice"
)

// Escape is the warning about an effect that stays when the context's transaction fails.
type Escape string

const ifIntended = ", or pass cap.ContextWithTx(ctx, cap.NoTx) if that is intended"

// The effects that are detected.
const (
	Published Escape = "a message was published with cap.NoTx in a handler or transaction that then failed, so it is sent anyway, " +
		"and again after each retry; publish with nil as the transaction" + ifIntended
	Started Escape = "a saga was started with cap.NoTx in a handler or transaction that then failed, so it runs anyway; " +
		"start it with nil as the transaction" + ifIntended
	Written Escape = "a statement wrote through Store.DB in a handler or transaction that then failed, so the write stays, " +
		"and a retry repeats it; build the repository on Store.ContextDB" + ifIntended
)

// maxEscapes bounds the call stacks that one transaction remembers.
const maxEscapes = 16

type occurrence struct {
	escape Escape
	stack  [12]uintptr
}

// Escapes collects the effects that have bypassed one transaction. It is safe for concurrent use.
type Escapes struct {
	mu   sync.Mutex
	seen []occurrence
}

// Add records an effect with its call stack. e may be nil.
func (e *Escapes) Add(escape Escape) {
	if e == nil {
		return
	}
	o := occurrence{escape: escape}
	runtime.Callers(3, o.stack[:])
	e.mu.Lock()
	defer e.mu.Unlock()
	if len(e.seen) < maxEscapes && !slices.Contains(e.seen, o) {
		e.seen = append(e.seen, o)
	}
}

// Report is called when the transaction has failed. It logs each effect once for its caller and attrs.
// Health does not list them, because correct programs have such effects too.
func (e *Escapes) Report(ctx context.Context, notes *advice.Notes, attrs ...slog.Attr) {
	e.mu.Lock()
	seen := e.seen
	e.mu.Unlock()
	for _, o := range seen {
		all := append(slices.Clip(attrs), slog.String("caller", o.caller()))
		if notes.Add(advice.Warning{Message: string(o.escape), Subject: fmt.Sprint(all)}) {
			notes.Log.LogAttrs(ctx, slog.LevelWarn, string(o.escape), all...)
		}
	}
}

// caller returns the innermost line of the application.
func (o occurrence) caller() string {
	const module = "github.com/capbus/gocap/"
	libraries := []string{module + "cap.", module + "cap/capwm.", module + "cap/capshard.", module + "saga.", "gorm.io/"}
	frames := runtime.CallersFrames(o.stack[:])
	for {
		frame, more := frames.Next()
		if !more || !slices.ContainsFunc(libraries, func(prefix string) bool { return strings.HasPrefix(frame.Function, prefix) }) {
			return fmt.Sprintf("%s:%d", frame.File, frame.Line)
		}
	}
}

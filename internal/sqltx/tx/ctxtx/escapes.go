package ctxtx

import (
	"context"
	"log/slog"
	"slices"
	"sync"

	"github.com/capbus/gocap/internal/diag/advice"
	"github.com/capbus/gocap/internal/diag/callsite"
	"github.com/capbus/gocap/internal/sqltx/database/sqlkind"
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
	Written Escape = "a statement wrote through the plain pool in a handler or transaction that then failed, so the write stays, " +
		"and a retry repeats it; build the repository on Store.ContextDB" + ifIntended
	WrittenByPgx Escape = "a statement wrote through a *pgxpool.Pool in a handler or transaction that then failed, so the write stays, " +
		"and a retry repeats it; build the repository on pgxstore.ContextPool" + ifIntended

	separateTx Escape = "a transaction was begun without the context of the handler or transaction in which it writes, so it commits by itself, " +
		"a retry repeats it, and it waits for the rows that the handler has locked; begin it with BeginTx(ctx) or db.WithContext(ctx)" + ifIntended
)

// maxEscapes bounds the call stacks that one transaction remembers.
const maxEscapes = 16

type occurrence struct {
	escape Escape
	stack  callsite.Stack
}

// Escapes collects the effects that have bypassed one transaction. It is safe for concurrent use.
type Escapes struct {
	// Notes decides whether a warning is new, and has the logger.
	Notes *advice.Notes

	mu   sync.Mutex
	seen []occurrence
}

// Add records an effect with its call stack. e may be nil.
func (e *Escapes) Add(escape Escape) {
	if e == nil {
		return
	}
	o := occurrence{escape: escape, stack: callsite.Capture()}
	e.mu.Lock()
	defer e.mu.Unlock()
	if len(e.seen) < maxEscapes && !slices.Contains(e.seen, o) {
		e.seen = append(e.seen, o)
	}
}

// Report is called when the transaction has failed. It logs each effect once for its caller and attrs.
// Health does not list them, because correct programs have such effects too.
func (e *Escapes) Report(ctx context.Context, attrs ...slog.Attr) {
	e.mu.Lock()
	seen := e.seen
	e.mu.Unlock()
	for _, o := range seen {
		e.Notes.LogOnce(ctx, string(o.escape), append(slices.Clip(attrs), slog.String("caller", o.stack.Caller()))...)
	}
}

// WarnNow logs an effect at once, and once for each call site. e may be nil.
func (e *Escapes) WarnNow(ctx context.Context, escape Escape) {
	if e != nil {
		callsite.Warn(ctx, e.Notes, string(escape))
	}
}

// WarnOfSeparateTx is called before a statement of a transaction whose Begin had no context. It logs a write
// at once, because that may wait for the transaction of ctx, which then never fails.
func WarnOfSeparateTx(ctx context.Context, syntax sqlkind.Syntax, query string) {
	if From(ctx).Escapes == nil || query == "" {
		return
	}
	if kind := syntax.Of(query); kind == sqlkind.Write || kind == sqlkind.Unknown {
		WarnOfSeparateWrite(ctx)
	}
}

// WarnOfSeparateWrite is WarnOfSeparateTx for a statement that is known to write, such as that of Publish.
func WarnOfSeparateWrite(ctx context.Context) {
	if state := From(ctx); state.Escapes != nil && !state.Given {
		callsite.Warn(ctx, state.Escapes.Notes, string(separateTx), slog.String("see", "docs/frameworks.md"))
	}
}

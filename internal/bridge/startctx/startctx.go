// Package startctx remembers the values of the context with which a bus was started. The hooks of a connection
// pool may need them, also where a connection is taken for several statements.
package startctx

import "context"

// Values are those of one start. Two pointers are equal only for the same start.
type Values struct{ of func(key any) any }

type key struct{}

// New returns the values of ctx.
func New(ctx context.Context) *Values { return &Values{context.WithoutCancel(ctx).Value} }

// Mark returns a context from which Of gets the present values of ctx, whatever is added later.
func Mark(ctx context.Context) context.Context { return context.WithValue(ctx, key{}, New(ctx)) }

// Of returns nil unless ctx derives from Mark or Apply.
func Of(ctx context.Context) *Values {
	v, _ := ctx.Value(key{}).(*Values)
	return v
}

// Apply returns a context that ends with ctx, but has only the values of v.
func (v *Values) Apply(ctx context.Context) context.Context {
	return context.WithValue(applied{ctx, v}, key{}, v)
}

type applied struct {
	context.Context //nolint:containedctx // it is a context

	values *Values
}

func (a applied) Value(key any) any { return a.values.of(key) }

package storage

import "context"

type txKey struct{}

// TxFunc returns the running handler's inbox transaction, beginning it on the first
// call.
type TxFunc func() (Tx, error)

// ContextWithTx attaches an inbox transaction to a handler's context. The engine calls
// it.
func ContextWithTx(ctx context.Context, f TxFunc) context.Context {
	return context.WithValue(ctx, txKey{}, f)
}

// TxFromContext returns the running handler's inbox transaction, beginning it on the
// first call. Outside a handler it returns ErrNoTx.
func TxFromContext(ctx context.Context) (Tx, error) {
	f, ok := ctx.Value(txKey{}).(TxFunc)
	if !ok {
		return nil, ErrNoTx
	}
	return f()
}

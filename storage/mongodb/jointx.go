package mongodb

import (
	"context"

	"go.mongodb.org/mongo-driver/v2/mongo"
)

// carryTx returns a context with the session of tx, which Bind must accept. Bus.JoinTx calls it.
func (s *Store) carryTx(ctx context.Context, tx any) context.Context {
	if tx == nil {
		return mongo.NewSessionContext(ctx, nil)
	}
	w, _ := s.bind(tx)
	switch w := w.(type) {
	case *transaction:
		return w.context(ctx)
	case sessionWriter:
		return mongo.NewSessionContext(ctx, w.sess)
	}
	return ctx
}

// txAborter returns a function after which tx cannot commit, or nil if Bind refuses tx. Bus.JoinTx calls it.
func (s *Store) txAborter(tx any) func(context.Context) {
	w, err := s.bind(tx)
	if err != nil {
		return nil
	}
	return func(ctx context.Context) {
		_ = w.run(ctx, func(ctx context.Context) error { // it fails only if the transaction is unusable already
			if t, own := w.(*transaction); own {
				t.lost = true
			}
			s.spoil(ctx)
			return nil
		})
	}
}

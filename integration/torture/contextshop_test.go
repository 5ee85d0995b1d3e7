package torture

import (
	"context"

	"gorm.io/gorm"

	"github.com/capbus/gocap/cap"
)

// contextShop is a shop as the README teaches it: nobody passes a transaction, and the statements find theirs in the context.
type contextShop struct {
	sqlShop

	following *gorm.DB
	child     *child // its bus is made after the shop
}

func (s contextShop) place(ctx context.Context, o order, publish func(context.Context, any, message) error) error {
	return s.child.bus.JoinTx(ctx, func(ctx context.Context, _ cap.Tx) error {
		return s.placeOn(s.following.WithContext(ctx), o, func(m message) error { return publish(ctx, nil, m) })
	})
}

func (s contextShop) handle(ctx context.Context, handler func(context.Context, effectWriter) error) error {
	return handler(ctx, s.effectsOn(s.following.WithContext(ctx)))
}

func (s contextShop) addTry(ctx context.Context, topic, id string, attempt int) error {
	return s.addTryOn(s.following.WithContext(cap.ContextWithTx(ctx, cap.NoTx)), topic, id, attempt)
}

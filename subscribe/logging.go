package subscribe

import (
	"context"
	"errors"
	"log/slog"
	"time"

	"github.com/capbus/gocap/internal/diag/clip"
	"github.com/capbus/gocap/internal/message/tenant"
	"github.com/capbus/gocap/transport"
)

var errNotReturned = errors.New("the handler did not return: it panicked, or ended its goroutine")

// Logging is middleware that logs every attempt at the given level, with its topic,
// group, subscriber, message id, tenant, number, duration and error. Without it the bus logs
// only failures, rate limited. A nil log means slog.Default().
func Logging(log *slog.Logger, level slog.Level) Middleware {
	if log == nil {
		log = slog.Default()
	}
	log = clip.Logger(log)
	return func(next Handler) Handler {
		return HandlerFunc(func(ctx context.Context, m *transport.Message) error {
			begun, err := time.Now(), errNotReturned
			defer func() {
				info, _ := InfoFromContext(ctx)
				log.LogAttrs(ctx, level, "handler has run", slog.String("topic", m.Topic), slog.String("group", info.Group),
					slog.String("subscriber", info.Subscriber), slog.String("msg_id", m.ID), tenant.Attr(tenant.From(ctx)), slog.Int("attempt", info.Attempt),
					slog.Duration("took", time.Since(begun)), slog.Any("err", err))
			}()
			err = next.Handle(ctx, m)
			return err
		})
	}
}

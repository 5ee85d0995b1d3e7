package cap

import (
	"context"
	"fmt"
	"slices"

	"github.com/capbus/gocap"
	"github.com/capbus/gocap/internal/extension"
)

// BusFromContext returns the bus whose handler runs with ctx, or nil outside a handler.
func BusFromContext(ctx context.Context) *Bus {
	b, _ := ctx.Value(busKey{}).(*Bus)
	return b
}

func (b *Bus) prepareExtensions(ctx context.Context, e *engines) error {
	for _, rt := range e.consumer.Routes() {
		for _, x := range rt.Extensions {
			if slices.Contains(e.extensions, x) {
				continue
			}
			if err := x.Prepare(b.handlerContext(ctx)); err != nil {
				return err
			}
			e.extensions = append(e.extensions, x)
			e.extensionLoops = append(e.extensionLoops, func(ctx context.Context) {
				x.Run(extension.WithSubscription(b.handlerContext(ctx), extension.Subscription{Group: rt.Group, Name: rt.Name, Topic: rt.Topic}))
			})
		}
	}
	return nil
}

// inspectSagas adds the state of the sagas that the bus coordinates.
func (b *Bus) inspectSagas(ctx context.Context, w *waiting) error {
	e := b.engines.Load()
	if e == nil {
		return nil
	}
	for _, x := range e.extensions {
		inspector, ok := x.(extension.Inspector)
		if !ok {
			continue
		}
		r, err := inspector.Inspect(b.handlerContext(ctx))
		if err != nil {
			return err
		}
		if slices.ContainsFunc(w.sagas, func(s gocap.SagaHealth) bool { return s.Name == r.Name }) {
			continue // another version of the definition
		}
		w.sagas = append(w.sagas, gocap.SagaHealth(r))
		if r.NeedAttention > 0 {
			w.notes = append(w.notes, fmt.Sprintf("%d %s sagas need attention; retry or resolve them in the dashboard or with `gocap saga`", r.NeedAttention, r.Name))
		}
		if r.Overdue > 0 {
			w.notes = append(w.notes, fmt.Sprintf("%d %s sagas are past a deadline that no instance processes; "+
				"resume the coordinator's group or clear its backlog, or deploy the version of the definition that started them", r.Overdue, r.Name))
		}
	}
	return nil
}

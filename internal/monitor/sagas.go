package monitor

import (
	"context"
	"fmt"
	"slices"

	"github.com/capbus/gocap"
	"github.com/capbus/gocap/internal/bridge/extension"
)

// inspectSagas adds the state of the sagas that the bus coordinates.
func (m *Monitor) inspectSagas(ctx context.Context, w *waiting) error {
	e := m.Running()
	if e == nil {
		return nil
	}
	for _, x := range e.Extensions {
		inspector, ok := x.(extension.Inspector)
		if !ok {
			continue
		}
		r, err := inspector.Inspect(m.HandlerContext(ctx))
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

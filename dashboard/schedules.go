package dashboard

import (
	"context"

	"github.com/capbus/gocap/operator"
)

func (d *Dashboard) schedules(ctx context.Context, r *request) error {
	schedules, err := r.service.op.Schedules(ctx)
	if err != nil {
		return err
	}
	return render(d, r, "schedules", schedules)
}

func (r *request) schedule() operator.ScheduleID {
	return operator.ScheduleID{Name: r.Form.Get("name"), Version: r.Form.Get("version")}
}

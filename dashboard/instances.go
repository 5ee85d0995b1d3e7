package dashboard

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/capbus/gocap/operator"
)

type instancesPage struct {
	Instances []operator.Instance
	Running   []runningRow
}

// runningRow is an attempt that was under way when its instance last reported.
type runningRow struct {
	operator.Running

	Service, Host string
	PID           int
	For           time.Duration
}

// runningRows lists the longest-running attempt first.
func runningRows(service string, instances []operator.Instance) (rows []runningRow) {
	for _, in := range instances {
		for _, attempt := range in.Running {
			rows = append(rows, runningRow{attempt, service, in.Host, in.PID, max(in.ReportedAt.Sub(attempt.Since), 0)})
		}
	}
	slices.SortStableFunc(rows, func(a, b runningRow) int { return cmp.Compare(b.For, a.For) })
	return rows
}

func (d *Dashboard) instances(ctx context.Context, r *request) error {
	list, err := r.service.op.Instances(ctx)
	if err != nil {
		return err
	}
	return render(d, r, "instances", instancesPage{list, runningRows(r.service.Name, list)})
}

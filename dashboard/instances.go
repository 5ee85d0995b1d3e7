package dashboard

import (
	"cmp"
	"context"
	"slices"
	"time"

	"github.com/capbus/gocap/operator"
)

type serviceInstances struct {
	Service   string
	Instances []operator.Instance
}

type instancesPage struct {
	Services []serviceInstances
	Running  []runningRow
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
	services, err := readSelected(ctx, r, func(ctx context.Context, s *service) (serviceInstances, error) {
		list, err := s.op.Instances(ctx)
		return serviceInstances{s.Name, list}, err
	})
	if err != nil {
		return err
	}
	p := instancesPage{Services: services}
	for _, s := range services {
		p.Running = append(p.Running, runningRows(s.Service, s.Instances)...)
	}
	return render(d, r, "instances", p)
}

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
	Running  runningList
}

// runningRow is an attempt that was under way when its instance last reported.
type runningRow struct {
	operator.Running

	Service, Host string
	PID           int
	For           time.Duration
}

// runningList has the longest-running attempt first.
type runningList struct {
	Rows  []runningRow
	total int
}

// Omitted is how many attempts have no row.
func (l runningList) Omitted() int { return max(l.total-len(l.Rows), 0) }

func (l runningList) with(service string, instances []operator.Instance) runningList {
	for _, in := range instances {
		l.total += in.RunningCount
		for _, attempt := range in.Running {
			l.Rows = append(l.Rows, runningRow{attempt, service, in.Host, in.PID, max(in.ReportedAt.Sub(attempt.Since), 0)})
		}
	}
	slices.SortStableFunc(l.Rows, func(a, b runningRow) int { return cmp.Compare(b.For, a.For) })
	return l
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
		p.Running = p.Running.with(s.Service, s.Instances)
	}
	return render(d, r, "instances", p)
}

package dashboard

import (
	"cmp"
	"context"

	"github.com/capbus/gocap/operator"
)

type scheduleCard struct {
	operator.ScheduleHistory

	Service string
}

// Change returns the URL of a page that prepares or makes a change of the schedule.
func (c scheduleCard) Change(page, action, via string) string {
	return link(page, "service", c.Service, "action", action, "name", c.Name, "version", c.Version, "via", via)
}

func (d *Dashboard) schedules(ctx context.Context, r *request) error {
	type part struct {
		cards  []scheduleCard
		failed []operator.ServiceError // consumers
	}
	consumers := r.scanners(ctx)
	parts, err := readSelected(ctx, r, func(ctx context.Context, s *service) (part, error) {
		list, failed, err := s.op.ScheduleHistories(ctx, r.Form.Get("name"), consumers)
		p := part{failed: failed}
		for _, h := range list {
			p.cards = append(p.cards, scheduleCard{h, s.Name})
		}
		return p, err
	})
	var cards []scheduleCard
	for _, p := range parts {
		cards = append(cards, p.cards...)
		err = cmp.Or(err, r.report(p.failed))
	}
	if err != nil {
		return err
	}
	return render(d, r, "schedules", cards)
}

func (r *request) schedule() operator.ScheduleID {
	return operator.ScheduleID{Name: r.Form.Get("name"), Version: r.Form.Get("version")}
}

package dashboard

import "context"

// serviceChoice counts the messages of a service in both boxes.
type serviceChoice struct {
	summary

	Name string
}

// chooseService asks for the service of a page that cannot show several.
func (d *Dashboard) chooseService(ctx context.Context, r *request) error {
	choices, err := readSelected(ctx, r, func(ctx context.Context, s *service) (serviceChoice, error) {
		op, _ := s.scanner(ctx, r)
		census, _ := d.census(ctx, r, s)
		stats, err := op.WithCensus(census).Stats(ctx)
		choice := serviceChoice{Name: s.Name, Total: stats.Outbox}
		for _, g := range stats.Groups {
			choice.add(summary{Total: g.Backlog})
		}
		return choice, err
	})
	if err != nil {
		return err
	}
	return render(d, r, "choose", choices)
}

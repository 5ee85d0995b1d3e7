package dashboard

import (
	"context"
	"errors"
	"sync"
	"time"

	"github.com/capbus/gocap"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/saga/sagastate"
)

// overdueLimit is how long a message may be due before the overview warns.
const overdueLimit = 5 * time.Minute

type overviewPage struct {
	Health      *gocap.Health // nil without a bus
	Instances   int
	Queues      []queueRow // the outbox, then the groups
	Total       operator.Backlog
	Attention   bool
	StuckSagas  bool
	LowerBounds bool    // of some counts
	Limited     bool    // by time, so counting without that limit may get further
	Charts      []chart // empty without a metadata table
}

type queueRow struct {
	operator.GroupStats

	Box  string
	Late bool
}

func (d *Dashboard) overview(ctx context.Context, r *request) error {
	op, limited := d.scanner(ctx, r)
	p := overviewPage{Limited: limited}
	var reading sync.WaitGroup
	var history operator.History
	var historyErr error
	reading.Go(func() { history, historyErr = d.op.History(ctx) })
	if d.cfg.Bus != nil {
		reading.Go(func() { p.Health = new(d.cfg.Bus.Health(ctx)) })
	}
	stats, err := op.Stats(ctx)
	if reading.Wait(); err != nil {
		return err
	}
	if p.Health == nil || len(p.Health.Sagas) > 0 {
		stuck, err := d.op.Sagas(ctx, operator.SagaFilter{Status: sagastate.NeedsAttention, Limit: 1})
		p.StuckSagas = err == nil && len(stuck) > 0 // the page of the sagas shows the error
	}
	p.Instances, p.Attention = len(stats.Instances), len(stats.Instances) == 0 || p.StuckSagas
	p.addQueue(operator.Published, operator.GroupStats{Backlog: stats.Outbox, Instances: p.Instances})
	for _, g := range stats.Groups {
		p.addQueue(operator.Received, g)
	}
	if historyErr == nil {
		p.Charts = []chart{newChart(history.Live, true, false), newChart(history.Day, false, false), newChart(history.Live, true, true), newChart(history.Day, false, true)}
	} else if !errors.Is(historyErr, operator.ErrNoMetadata) {
		return historyErr
	}
	return render(d, r, "overview", p)
}

func (p *overviewPage) addQueue(box operator.Box, g operator.GroupStats) {
	row := queueRow{GroupStats: g, Box: box.String(), Late: g.Overdue > overdueLimit && g.Pause == nil}
	p.Queues = append(p.Queues, row)
	p.Attention = p.Attention || row.Late || g.Pause != nil || g.Failed.Count > 0 || g.Failed.More
	p.LowerBounds = p.LowerBounds || g.Scheduled.More || g.Delayed.More || g.Failed.More
	t := &p.Total
	for total, a := range map[*operator.Amount]operator.Amount{&t.Scheduled: g.Scheduled, &t.Retrying: g.Retrying, &t.Failed: g.Failed} {
		total.Count, total.More = total.Count+a.Count, total.More || a.More
	}
	t.Age = max(t.Age, g.Age)
}

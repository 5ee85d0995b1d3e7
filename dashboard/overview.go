package dashboard

import (
	"cmp"
	"context"
	"slices"
	"sync"
	"time"

	"github.com/capbus/gocap"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/saga/sagastate"
)

const (
	// overdueLimit is how long a message may be due before the overview warns.
	overdueLimit = 5 * time.Minute
	// maxRunningShown is how many of the longest-running attempts the overview lists.
	maxRunningShown = 5
	// minCounted is the least to which each of several services is counted.
	minCounted = 1000
)

type overviewPage struct {
	summary

	Services []*serviceOverview
	Running  runningList
	Blocked  operator.BlockedKeys
	Expired  int64 // in the last 24 hours
	Charts   []chart
}

// summary describes one service, or several together.
type summary struct {
	counting

	Total                operator.Backlog
	Unhealthy, Attention bool
	HasNotes             bool // from a bus's health check, or from the reports of instances
	Unchecked            bool // there is no bus to check the broker
	HasBrokerBacklog     bool
	LowerBounds          bool            // of some counts
	InBroker             operator.Amount // for the groups that are paused or have no instance
	Limited              bool            // by time, so counting without that limit may get further
}

// Backlog includes the messages that wait in the broker because their group is paused or has no instance.
func (s summary) Backlog() operator.Amount { return backlog(s.Total).Plus(s.InBroker) }

func (s *summary) add(o summary) {
	s.InBroker = s.InBroker.Plus(o.InBroker)
	s.include(o.counting)
	t := &s.Total
	t.Scheduled = t.Scheduled.Plus(o.Total.Scheduled)
	t.Delayed = t.Delayed.Plus(o.Total.Delayed)
	t.Retrying = t.Retrying.Plus(o.Total.Retrying)
	t.Failed = t.Failed.Plus(o.Total.Failed)
	t.Held = t.Held.Plus(o.Total.Held)
	t.Age = max(t.Age, o.Total.Age)
	s.Unhealthy = s.Unhealthy || o.Unhealthy
	s.Attention = s.Attention || o.Attention
	s.HasNotes = s.HasNotes || o.HasNotes
	s.Unchecked = s.Unchecked || o.Unchecked
	s.HasBrokerBacklog = s.HasBrokerBacklog || o.HasBrokerBacklog
	s.LowerBounds = s.LowerBounds || o.LowerBounds
	s.Limited = s.Limited || o.Limited
}

type serviceOverview struct {
	summary

	Name            string
	Health          *gocap.Health       // nil without a bus
	Instances       []operator.Instance // without the Silent ones
	Silent          []operator.Instance
	Queues          []queueRow // the outbox, then the groups
	BrokerBacklog   int
	Blockages       []operator.Blockage
	Pauses          []operator.SubscriptionPause
	Absent          []operator.AbsentBacklog // those that are late
	Unserved        []operator.UnservedGroup
	PausedSchedules []operator.Schedule
	StuckSagas      bool
	StuckKeys       bool     // a failing message has blocked its key for longer than overdueLimit
	Reasons         []note   // of Health
	Problems        []string // that instances have reported, except those in Health
	Notes           []note   // of Health and of all instances, each once, without the Settings
	Settings        []string

	history operator.History
	blocked operator.BlockedKeys
}

type queueRow struct {
	operator.GroupStats

	Box  string
	Late bool
	// ServedLate is Late without the subscriptions that have no instance.
	ServedLate bool
	InBroker   operator.Amount // if the group is paused or has no instance
}

// Waiting is the group's part of summary.Backlog.
func (row queueRow) Waiting() operator.Amount { return backlog(row.Backlog).Plus(row.InBroker) }

func (d *Dashboard) overview(ctx context.Context, r *request) (err error) {
	var p overviewPage
	p.Services, err = readSelected(ctx, r, func(ctx context.Context, s *service) (*serviceOverview, error) { return d.overviewOf(ctx, r, s) })
	if err != nil {
		return err
	}
	var history operator.History
	for _, s := range p.Services {
		p.add(s.summary)
		p.Running = p.Running.with(s.Name, s.Instances)
		p.Blocked.Add(s.blocked)
		history = operator.History{Live: addSamples(history.Live, s.history.Live), Day: addSamples(history.Day, s.history.Day)}
	}
	if len(r.unavailable) > 0 {
		unknown := operator.Amount{More: true}
		p.add(summary{Attention: true, Total: operator.Backlog{Scheduled: unknown, Delayed: unknown, Retrying: unknown, Failed: unknown}})
	}
	p.Running.Rows = p.Running.Rows[:min(len(p.Running.Rows), maxRunningShown)]
	for _, sample := range history.Day {
		p.Expired += sample.Expired
	}
	if history.Day != nil {
		p.Charts = []chart{newChart(history.Live, true, false), newChart(history.Day, false, false), newChart(history.Live, true, true), newChart(history.Day, false, true)}
	}
	return render(d, r, "overview", p)
}

func (d *Dashboard) overviewOf(ctx context.Context, r *request, s *service) (*serviceOverview, error) {
	op, limited := s.scanner(ctx, r)
	if limited && r.service == nil { // the services share the limit
		op = op.WithStatsLimit(max(operator.MostCounted/len(r.services), minCounted))
	}
	p := &serviceOverview{Name: s.Name, Unchecked: s.Bus == nil}
	var historyErr error
	var reading sync.WaitGroup
	reading.Go(func() { p.history, historyErr = op.History(ctx) })
	reading.Go(func() { p.PausedSchedules = pausedSchedules(ctx, op) })
	if s.Bus != nil {
		reading.Go(func() { p.Health = new(s.Bus.Health(ctx)) })
	}
	var census *operator.Census
	census, p.counting = d.census(ctx, r, s)
	p.Limited = limited && census == nil
	stats, err := op.WithCensus(census).Stats(ctx)
	reading.Wait()
	if err != nil || historyErr != nil {
		return nil, cmp.Or(err, historyErr)
	}
	if p.Unserved, err = op.UnservedGroups(ctx, stats); err != nil {
		return nil, err
	}
	if p.Health == nil || len(p.Health.Sagas) > 0 {
		stuck, err := op.Sagas(ctx, operator.SagaFilter{Status: sagastate.NeedsAttention, Limit: 1})
		p.StuckSagas = err == nil && len(stuck) > 0 // the page of the sagas shows the error
	}
	p.Settings = operator.Settings(stats.Instances)
	notes := operator.Notes(stats.Instances)
	if p.Health != nil {
		p.Settings = slices.Compact(slices.Sorted(slices.Values(append(p.Settings, p.Health.Settings...))))
		p.Unhealthy = !p.Health.OK
		for _, text := range p.Health.Reasons {
			p.Reasons = append(p.Reasons, note{Text: text, Remedy: remedyOf(decodeNote(text, stats.Instances), s.Name, manual("operating.md#an-instance-is-unhealthy"))})
		}
		notes = slices.Concat(p.Health.Notes, notes)
	}
	notes = slices.DeleteFunc(notes, func(note string) bool { return slices.Contains(p.Settings, note) })
	p.Notes = distinctNotes(notes, s.Name, stats.Instances)
	p.HasNotes = len(p.Notes) > 0
	p.Instances = operator.WithoutSilent(stats.Instances)
	p.Silent = slices.DeleteFunc(slices.Clone(stats.Instances), func(in operator.Instance) bool { return !in.Silent })
	p.Blockages = operator.Blockages(stats.Instances)
	p.Pauses = stats.SubscriptionPauses
	p.Absent = slices.DeleteFunc(stats.AbsentBacklogs, func(b operator.AbsentBacklog) bool { return b.Overdue <= overdueLimit })
	p.blocked = s.census.blockedKeys()
	p.StuckKeys = slices.ContainsFunc(p.blocked.Keys, isStuck)
	paused := len(p.Pauses)+len(p.PausedSchedules) > 0
	p.Attention = len(p.Instances) == 0 || len(p.Silent) > 0 || paused || p.StuckSagas || p.StuckKeys || len(p.Blockages) > 0 || len(p.Absent) > 0
	p.addProblems()
	p.addQueue(operator.Published, operator.GroupStats{Backlog: stats.Outbox, ServedOverdue: stats.Outbox.Overdue, Instances: len(p.Instances)})
	for _, g := range stats.Groups {
		p.addQueue(operator.Received, g)
	}
	return p, ctx.Err()
}

// pausedSchedules leaves out those that have ended. The page of the schedules shows an error.
func pausedSchedules(ctx context.Context, op *operator.Operator) []operator.Schedule {
	all, _ := op.Schedules(ctx)
	return slices.DeleteFunc(all, func(s operator.Schedule) bool { return s.PausedSince.IsZero() || s.Instances == 0 })
}

func isStuck(k operator.BlockedKey) bool {
	return k.Reason == operator.WaitRetry && time.Since(k.Blocker.AddedAt) > overdueLimit
}

// maxProblemsShown keeps a large fleet from filling the overview. The page of the instances shows all.
const maxProblemsShown = 5

func (p *serviceOverview) addProblems() {
	for _, in := range p.Instances {
		for _, text := range in.Problems {
			if len(p.Problems) < maxProblemsShown && (p.Health == nil || !slices.Contains(p.Health.Reasons, text)) {
				p.Problems = append(p.Problems, in.Host+": "+text)
				p.Attention = true
			}
		}
	}
}

func (p *serviceOverview) addQueue(box operator.Box, g operator.GroupStats) {
	row := queueRow{GroupStats: g, Box: box.String(), Late: g.Overdue > overdueLimit && g.Pause == nil}
	row.ServedLate = row.Late && g.ServedOverdue > overdueLimit
	switch {
	case slices.ContainsFunc(p.Unserved, func(u operator.UnservedGroup) bool { return u.Name == g.Name && u.InBroker }):
		row.InBroker.More = true
	case g.Pause == nil, p.receivesWhilePaused(g.Name):
	case g.BrokerBacklog != nil:
		row.InBroker.Count = *g.BrokerBacklog
	default:
		row.InBroker.More = true
	}
	p.Queues = append(p.Queues, row)
	p.add(summary{
		Total: g.Backlog, InBroker: row.InBroker, Attention: row.Late || g.Pause != nil || g.Failed.Count > 0 || g.Failed.More,
		LowerBounds: g.Scheduled.More || g.Delayed.More || g.Retrying.More || g.Failed.More, HasBrokerBacklog: g.BrokerBacklog != nil,
	})
	if g.BrokerBacklog != nil {
		p.BrokerBacklog += *g.BrokerBacklog
	}
}

// receivesWhilePaused reports whether a group runs without a broker, so that all its messages wait in the inbox.
func (p *serviceOverview) receivesWhilePaused(group string) bool {
	return slices.ContainsFunc(p.Instances, func(in operator.Instance) bool { return in.Serves(group) && in.Transport == "memqueue" })
}

// backlog counts what every page means by that word, as operator.SubscriptionStats does.
func backlog(b operator.Backlog) operator.Amount { return b.Scheduled.Plus(b.Retrying) }

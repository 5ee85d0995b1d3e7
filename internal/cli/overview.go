package cli

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/capbus/gocap/operator"
)

// serviceStats is the JSON form of the stats of a database. Only one of several has a name.
type serviceStats struct {
	Service string `json:"service,omitempty"`
	operator.Stats

	Subscriptions []operator.SubscriptionStats `json:"subscriptions,omitzero"`
	// PausedSchedules leaves out those that have ended.
	PausedSchedules []operator.Schedule `json:"paused_schedules,omitempty"`
}

func (a *app) statsCommand() *cobra.Command {
	var bySubscription bool
	cmd := &cobra.Command{
		Use: "stats", Short: "Show the backlog of the outbox and of each group", Args: cobra.NoArgs,
		RunE: a.withServices(func(ctx context.Context, s *services, _ []string) error {
			all, err := readEach(ctx, s, func(ctx context.Context, db database) (serviceStats, error) {
				op := db.counted(ctx)
				stats, err := op.Stats(ctx)
				stats.Instances = nonNil(stats.Instances)
				found := serviceStats{Service: db.Service(), Stats: stats}
				schedules, _ := db.Schedules(ctx) // a user who may read only the messages still gets their numbers
				found.PausedSchedules = slices.DeleteFunc(schedules, func(s operator.Schedule) bool { return s.PausedSince.IsZero() || s.Instances == 0 })
				if err != nil || !bySubscription {
					return found, err
				}
				subscriptions, err := op.SubscriptionStats(ctx, stats)
				found.Subscriptions = nonNil(subscriptions)
				return found, err
			})
			if err != nil {
				return err
			}
			defer a.noteSubscriptionPauses(all)
			defer a.notePausedSchedules(all)
			defer a.noteAbsentSubscriptions(all)
			t, paused := statsTable(all)
			if bySubscription {
				t = subscriptionsTable(all)
			}
			if paused {
				defer a.notef("While a group is paused, %s.", pausedBacklog)
			}
			if !s.several {
				return a.print(all[0], t)
			}
			return a.print(struct {
				Services []serviceStats          `json:"services"`
				Failed   []operator.ServiceError `json:"failed,omitempty"`
			}{nonNil(all), s.failed}, t)
		}),
	}
	cmd.Flags().BoolVar(&bySubscription, "subscriptions", false, "show each subscription, with its rates, mean duration and time to drain")
	return cmd
}

func (a *app) notePausedSchedules(all []serviceStats) {
	for _, stats := range all {
		for _, s := range stats.PausedSchedules {
			a.notef("Schedule %s is paused %s.", s.Name, describePause(&operator.Pause{Since: s.PausedSince, Actor: s.PausedBy, Reason: s.PauseReason}))
		}
	}
}

// censusTime is how long stats counts before it settles for lower bounds.
const censusTime = 10 * time.Second

// counted returns the operator with exact counts, if they take at most censusTime and half of --timeout.
func (db database) counted(ctx context.Context) *operator.Operator {
	limit := censusTime
	if deadline, ok := ctx.Deadline(); ok {
		limit = min(limit, time.Until(deadline)/2)
	}
	ctx, cancel := context.WithTimeout(ctx, limit)
	defer cancel()
	census, _ := db.Census(ctx) // without one, Stats counts by itself and reports a lasting error
	return db.WithCensus(census)
}

func statsTable(all []serviceStats) (_ table, paused bool) {
	t := table{{"SERVICE", "GROUP", "SCHEDULED", "DELAYED", "RETRYING", "FAILED", "AGE OF NEXT", "INSTANCES", "PAUSED", "HELD KEYS", "PARKED", "IN BROKER"}}
	for _, stats := range all {
		outbox := operator.GroupStats{Name: "(outbox)", Backlog: stats.Outbox, Instances: len(stats.Instances)}
		for _, g := range append([]operator.GroupStats{outbox}, stats.Groups...) {
			var held, inBroker string
			if g.Held.Count > 0 {
				held = g.Held.String()
			}
			if g.BrokerBacklog != nil {
				inBroker = strconv.Itoa(*g.BrokerBacklog)
			}
			t.add(stats.Service, g.Name, g.Scheduled.String(), g.Delayed.String(), g.Retrying.String(), g.Failed.String(),
				formatDuration(g.Age), strconv.Itoa(g.Instances), describePause(g.Pause), held, nonZero(g.Parked), inBroker)
			paused = paused || g.Pause != nil
		}
	}
	return t.withoutEmpty("SERVICE", "HELD KEYS", "PARKED", "IN BROKER"), paused
}

const pausedBacklog = "new messages that wait in the broker are not counted as scheduled"

func describeInstance(in operator.Instance) string {
	name := fmt.Sprintf("%s on %s, pid %d", in.Program, in.Host, in.PID)
	if in.Silent {
		return name + " (silent)"
	}
	return name
}

func describePause(p *operator.Pause) string {
	if p == nil {
		return ""
	}
	text := fmt.Sprintf("since %s by %s", formatTime(p.Since), p.Actor)
	if p.Reason != "" {
		text += " (" + p.Reason + ")"
	}
	return text
}

func (a *app) instancesCommand() *cobra.Command {
	return &cobra.Command{
		Use: "instances", Short: "List running instances, their subscriptions and what they are working on", Args: cobra.NoArgs,
		RunE: a.withDatabase(func(ctx context.Context, db database, _ []string) error {
			instances, err := db.Instances(ctx)
			if err != nil {
				return err
			}
			t := table{{"INSTANCE", "VERSION", "STARTED", "GROUP", "TOPIC", "PAUSED", "SUBSCRIPTION", "WORKERS"}}
			for _, in := range instances {
				name := describeInstance(in)
				if len(in.Subscriptions) == 0 {
					t.add(name, in.Version, formatTime(in.StartedAt), "", "", "", "", "")
				}
				for _, sub := range in.Subscriptions {
					state, _ := in.State(sub.ID())
					workers := cmp.Or(state.Workers, sub.Concurrency)
					t.add(name, in.Version, formatTime(in.StartedAt), sub.Group, sub.Topic, strconv.FormatBool(in.HasPaused(sub.ID())), sub.Name, nonZero(workers))
				}
			}
			if err := a.print(nonNil(instances), t); err != nil || a.json {
				return err
			}
			return a.printRunning(instances)
		}),
	}
}

// printRunning measures up to each instance's report, so that only its own clock counts.
func (a *app) printRunning(instances []operator.Instance) error {
	t := table{{"INSTANCE", "RUNNING FOR", "MESSAGE ID", "BOX", "TOPIC", "GROUP", "SUBSCRIPTION"}}
	for _, in := range instances {
		for _, r := range in.Running {
			t.add(describeInstance(in), max(0, in.ReportedAt.Sub(r.Since)).Round(time.Second).String(), r.MessageID, r.Box, r.Topic, r.Group, r.Subscriber)
		}
		if more := in.RunningCount - len(in.Running); more > 0 {
			t.add(describeInstance(in), "", fmt.Sprintf("(%d more)", more), "", "", "", "")
		}
	}
	if len(t) == 1 {
		return nil
	}
	a.linef("")
	return a.printTable(t)
}

func (a *app) auditCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use: "audit [TEXT]", Short: "List who changed what, newest first", Args: cobra.MaximumNArgs(1),
		Long: "List who changed what, newest first.\n\nTEXT, such as a message id or a group, selects the entries whose target contains it.\n" +
			"A change by filter records the filter, not each message.",
	}
	limit := cmd.Flags().Int("limit", 50, "list at most this many")
	cmd.RunE = a.withDatabase(func(ctx context.Context, db database, args []string) error {
		entries, err := db.searchAudit(ctx, strings.Join(args, ""), *limit)
		if err != nil {
			return err
		}
		if len(entries) == 0 && len(args) > 0 {
			defer a.notef("No entry matches. A change by filter does not record message ids; 'gocap audit' lists all changes.")
		}
		t := table{{"TIME", "ACTOR", "ACTION", "CHANGED", "REFUSED", "ERROR", "TARGET"}}
		for _, e := range entries {
			if !e.Finished {
				e.Error = "not finished"
			}
			changed := strconv.Itoa(e.Result.Done)
			if e.IsLowerBound() {
				changed = "at least " + changed
			}
			if e.Result.Overridden > 0 {
				changed += fmt.Sprintf(" (%d out of order)", e.Result.Overridden)
			}
			t.add(formatTime(e.Time), e.Actor, string(e.Action), changed, strconv.Itoa(e.Result.Refused), shorten(e.Error), e.Target)
		}
		return a.print(nonNil(entries), t)
	})
	return cmd
}

// searchAudit returns the newest entries whose target contains text, as it is or escaped like
// the quoted values of a target.
func (db database) searchAudit(ctx context.Context, text string, limit int) (entries []operator.AuditEntry, err error) {
	quoted := strconv.Quote(text)
	escaped := quoted[1 : len(quoted)-1]
	for before := ""; len(entries) < limit; {
		page, err := db.Audit(ctx, before, operator.DefaultLimit)
		if err != nil || len(page) == 0 {
			return entries, err
		}
		before = page[len(page)-1].ID
		page = slices.DeleteFunc(page, func(e operator.AuditEntry) bool {
			return !strings.Contains(e.Target, text) && !strings.Contains(e.Target, escaped)
		})
		entries = append(entries, page[:min(len(page), limit-len(entries))]...)
	}
	return entries, nil
}

package cli

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"

	"github.com/capbus/gocap/operator"
)

func (a *app) statsCommand() *cobra.Command {
	return &cobra.Command{
		Use: "stats", Short: "Show the backlog of the outbox and of each group", Args: cobra.NoArgs,
		RunE: a.withDatabase(func(ctx context.Context, db database, _ []string) error {
			stats, err := db.Stats(ctx)
			if err != nil {
				return err
			}
			stats.Instances = nonNil(stats.Instances)
			t := table{{"GROUP", "SCHEDULED", "DELAYED", "RETRYING", "FAILED", "OLDEST", "INSTANCES", "PAUSED"}}
			outbox := operator.GroupStats{Name: "(outbox)", Backlog: stats.Outbox, Instances: len(stats.Instances)}
			for _, g := range append([]operator.GroupStats{outbox}, stats.Groups...) {
				t.add(g.Name, g.Scheduled.String(), g.Delayed.String(), g.Retrying.String(), g.Failed.String(),
					formatDuration(g.Age), strconv.Itoa(g.Instances), describePause(g.Pause))
			}
			if slices.ContainsFunc(stats.Groups, func(g operator.GroupStats) bool { return g.Pause != nil }) {
				defer a.notef("While a group is paused, %s.", pausedBacklog)
			}
			return a.print(stats, t)
		}),
	}
}

const pausedBacklog = "new messages that wait in the broker are not counted here"

func describeInstance(in operator.Instance) string {
	if in.Unreported {
		return "(does not report)"
	}
	return fmt.Sprintf("%s on %s, pid %d", in.Program, in.Host, in.PID)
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

func (a *app) failuresCommand() *cobra.Command {
	f := operator.Filter{States: []operator.State{operator.Failed}}
	cmd := &cobra.Command{Use: "failures", Short: "Group failed messages by topic, group and cause", Args: cobra.NoArgs}
	a.addFilterFlags(cmd, &f)
	cmd.RunE = a.withDatabase(func(ctx context.Context, db database, _ []string) error {
		all := operator.Failures{Groups: []*operator.FailureGroup{}}
		for _, f := range perBox(f) {
			failures, err := db.Failures(ctx, f)
			if err != nil {
				return err
			}
			all.Groups, all.Partial = append(all.Groups, failures.Groups...), all.Partial || failures.Partial
		}
		if all.Partial {
			defer a.notef("Only the newest failures were examined, so there may be more.")
		}
		defer a.noteNoMatch(f, len(all.Groups))
		t := table{{"COUNT", "BOX", "TOPIC", "GROUP", "OLDEST", "EXAMPLE", "CAUSE"}}
		for _, g := range all.Groups {
			t.add(strconv.Itoa(g.Count), g.Newest.Box, g.Topic, g.Group, formatTime(g.Oldest), g.Newest.MessageID, g.Cause)
		}
		return a.print(all, t)
	})
	return cmd
}

func (a *app) instancesCommand() *cobra.Command {
	return &cobra.Command{
		Use: "instances", Short: "List running instances and their subscriptions", Args: cobra.NoArgs,
		RunE: a.withDatabase(func(ctx context.Context, db database, _ []string) error {
			instances, err := db.Instances(ctx)
			if err != nil {
				return err
			}
			t := table{{"INSTANCE", "VERSION", "STARTED", "GROUP", "TOPIC", "PAUSED"}}
			for _, in := range instances {
				name := describeInstance(in)
				if len(in.Subscriptions) == 0 {
					t.add(name, in.Version, formatTime(in.StartedAt), "", "", "")
				}
				for _, sub := range in.Subscriptions {
					t.add(name, in.Version, formatTime(in.StartedAt), sub.Group, sub.Topic, strconv.FormatBool(slices.Contains(in.Paused, sub.Group)))
				}
			}
			return a.print(nonNil(instances), t)
		}),
	}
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
			t.add(formatTime(e.Time), e.Actor, string(e.Action), strconv.Itoa(e.Result.Done), strconv.Itoa(e.Result.Refused), shorten(e.Error), e.Target)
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

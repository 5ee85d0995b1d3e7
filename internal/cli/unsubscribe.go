package cli

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/capbus/gocap/operator"
)

func (a *app) unsubscribeCommand() *cobra.Command {
	c := &change{verb: "give up", noun: "message"}
	var opts operator.RemoveOptions
	cmd := &cobra.Command{
		Use: "unsubscribe GROUP SUBSCRIPTION", Short: "Remove a subscription that no instance has, and give up its waiting messages",
		Long: "Remove a subscription that no instance has, and give up its waiting messages.\n" +
			"SUBSCRIPTION may also be a handler that a shared order has lost, or a topic that a subscription has lost.",
		Args: cobra.ExactArgs(2), ValidArgsFunction: a.completeGroups, Example: "  gocap unsubscribe billing order.placed --dry-run",
	}
	cmd.Flags().BoolVar(&c.dryRun, "dry-run", false, fmt.Sprintf("count up to %d waiting messages, and change nothing", operator.MostCounted))
	cmd.Flags().BoolVar(&opts.KeepQueue, "keep-queue", false, "leave the group's queue bound, because another service has taken over the group")
	cmd.Flags().BoolVarP(&c.yes, "yes", "y", false, "do not ask for confirmation")
	cmd.RunE = a.withDatabase(func(ctx context.Context, db database, args []string) error {
		err := a.unsubscribe(ctx, db, c, operator.SubscriptionID{Group: args[0], Subscriber: args[1]}, opts)
		switch {
		case errors.Is(err, operator.ErrNoSuchSubscription):
			return exitf(ExitNotFound, "%v", err)
		case errors.Is(err, operator.ErrSubscriptionRuns):
			return exitf(ExitProblems, "%v", err)
		}
		return err
	})
	return cmd
}

func (a *app) unsubscribe(ctx context.Context, db database, c *change, id operator.SubscriptionID, opts operator.RemoveOptions) error {
	if !c.dryRun && !c.yes {
		counted, err := db.RemoveSubscription(ctx, id, operator.RemoveOptions{DryRun: true, KeepQueue: opts.KeepQueue})
		if err != nil {
			return err
		}
		c.lowerBound = counted.More
		c.warning = "No more messages will be stored for " + describeRemoved(counted.Removed) + "."
		for _, line := range leftovers(counted.Removed) {
			a.notef("%s", line)
		}
		if len(counted.Queues) > 0 {
			a.notef("If another service has taken over the group, add --keep-queue, or that service can lose messages.")
		}
		if err := a.confirm(ctx, c, counted.Done); err != nil {
			return err
		}
	}
	opts.DryRun = c.dryRun
	if !c.dryRun {
		opts.Progress = a.progress(time.Second, func(done int) string { return fmt.Sprintf("Gave up %d…", done) })
	}
	removal, err := db.RemoveSubscription(ctx, id, opts)
	if err != nil {
		return err
	}
	c.lowerBound = removal.More
	a.warnOfAuditError(removal.AuditError)
	if a.json {
		return a.printJSON(removal)
	}
	if c.dryRun {
		a.linef("Would remove %s, and give up %s.", describeRemoved(removal.Removed), c.describe(removal.Done))
	} else {
		a.linef("Removed %s, and gave up %s.", describeRemoved(removal.Removed), c.describe(removal.Done))
	}
	for _, line := range leftovers(removal.Removed) {
		a.linef("%s", line)
	}
	return nil
}

func describeRemoved(r operator.Removed) string {
	if r.OnlyTopics {
		return fmt.Sprintf("topic %s of group %s", strings.Join(r.Topics, ", "), r.Group)
	}
	return "subscription " + describeSubscription(r.SubscriptionID)
}

// leftovers describes what the end of a group leaves to the operator, a line each.
func leftovers(r operator.Removed) (lines []string) {
	if len(r.Unbound) > 0 {
		lines = append(lines, fmt.Sprintf("This ends the group. Unless another service takes these topics, their publishers first need them in OptionalTopics, "+
			"or they block the later messages of their keys: %s", strings.Join(r.Unbound, ", ")))
	}
	for _, q := range r.Queues {
		lines = append(lines, fmt.Sprintf("The queue %s stays in the broker. Its messages are not counted or given up, and run if the group returns.", q.Name))
		if q.Assumed {
			lines = append(lines, "That name is assumed, because the group last ran on gocap 0.13.0 or earlier. Check it in the configuration of the transport.")
		}
		switch {
		case q.KeepsFilling:
			lines = append(lines, "It keeps filling until you delete it.")
		case q.Assumed:
			lines = append(lines, "A running instance unbinds it, or logs that it keeps filling.")
		default:
			lines = append(lines, "A running instance unbinds it, so it stops filling.")
		}
		if len(q.Delete) == 0 {
			lines = append(lines, "If nothing else reads it, delete it: see docs/deploying.md#removing-a-subscription")
			continue
		}
		lines = append(lines, "If nothing else reads it, delete it with:")
		for _, command := range q.Delete {
			lines = append(lines, "  "+command)
		}
	}
	return lines
}

func (a *app) noteAbsentSubscriptions(all []serviceStats) {
	for _, stats := range all {
		for _, s := range stats.Absent {
			if slices.ContainsFunc(stats.Groups, func(g operator.GroupStats) bool { return g.Name == s.Group && g.Instances > 0 }) {
				a.notef("Subscription %s has no instance, so its messages wait. To end it, run: gocap unsubscribe %s %s",
					describeSubscription(s.SubscriptionID), shellQuote(s.Group), shellQuote(s.Subscriber))
			}
		}
	}
}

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
	cmd := &cobra.Command{
		Use: "unsubscribe GROUP SUBSCRIPTION", Short: "Remove a subscription that no instance has, and give up its waiting messages",
		Args: cobra.ExactArgs(2), ValidArgsFunction: a.completeGroups, Example: "  gocap unsubscribe billing order.placed --dry-run",
	}
	cmd.Flags().BoolVar(&c.dryRun, "dry-run", false, fmt.Sprintf("count up to %d waiting messages, and change nothing", operator.MostCounted))
	cmd.Flags().BoolVarP(&c.yes, "yes", "y", false, "do not ask for confirmation")
	cmd.RunE = a.withDatabase(func(ctx context.Context, db database, args []string) error {
		err := a.unsubscribe(ctx, db, c, operator.SubscriptionID{Group: args[0], Subscriber: args[1]})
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

func (a *app) unsubscribe(ctx context.Context, db database, c *change, id operator.SubscriptionID) error {
	if !c.dryRun && !c.yes {
		counted, err := db.RemoveSubscription(ctx, id, operator.RemoveOptions{DryRun: true})
		if err != nil {
			return err
		}
		c.lowerBound = counted.More
		c.warning = "No more messages will be stored for subscription " + describeSubscription(id) + "."
		if err := a.confirm(ctx, c, counted.Done); err != nil {
			return err
		}
	}
	opts := operator.RemoveOptions{DryRun: c.dryRun}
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
		a.linef("Would remove subscription %s, and give up %s.", describeSubscription(id), c.describe(removal.Done))
		return nil
	}
	a.linef("Removed subscription %s, and gave up %s.", describeSubscription(id), c.describe(removal.Done))
	if len(removal.Unbound) > 0 {
		a.notef("A running instance removes the bindings of %s, or logs that its transport cannot.", strings.Join(removal.Unbound, ", "))
	}
	return nil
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

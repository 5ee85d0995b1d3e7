package cli

import (
	"bufio"
	"cmp"
	"context"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/capbus/gocap/operator"
)

// change is a command that changes the selected messages, with its flags.
type change struct {
	verb, pastTense string
	noun            string // "message", or "saga" where only confirm and printChange are used
	// states are those that it accepts. The first is the default.
	states []operator.State
	// warning describes what cannot be undone. Without one, a change by id is not confirmed.
	warning string
	apply   func(*operator.Operator, context.Context, operator.Filter, operator.Bulk) (operator.Result, error)

	filter           operator.Filter
	limit            int
	all, dryRun, yes bool
}

func (a *app) retryCommand() *cobra.Command {
	return a.changeCommand(&change{
		verb: "retry", pastTense: "Retried", states: []operator.State{operator.Failed}, apply: (*operator.Operator).RetryMatching,
	}, "Give permanently failed messages all their attempts again", "--group billing --error timeout")
}

func (a *app) replayCommand() *cobra.Command {
	return a.changeCommand(&change{
		verb: "replay", pastTense: "Replayed", states: []operator.State{operator.Succeeded}, apply: (*operator.Operator).Replay,
		filter:  operator.Filter{Box: operator.Received},
		warning: "Handlers that run again repeat their effects, such as charging a customer.",
	}, "Handle or send succeeded messages again", "--group search --since 2h")
}

func (a *app) cancelCommand() *cobra.Command {
	return a.changeCommand(&change{
		verb: "cancel", pastTense: "Cancelled", states: []operator.State{operator.Delayed}, apply: (*operator.Operator).CancelMatching,
		filter:  operator.Filter{Box: operator.Published},
		warning: "Cancelled messages are deleted and never sent.",
	}, "Cancel delayed messages that are not yet due", "--topic reminder.due")
}

func (a *app) deleteCommand() *cobra.Command {
	return a.changeCommand(&change{
		verb: "delete", pastTense: "Deleted", states: []operator.State{operator.Failed, operator.Succeeded}, apply: (*operator.Operator).DeleteMatching,
		warning: "Deleted messages cannot be restored, and their duplicates are no longer detected.",
	}, "Delete failed messages or, with --state, succeeded ones", "--topic order.test --until 7d")
}

func (a *app) changeCommand(c *change, summary, example string) *cobra.Command {
	cmd := &cobra.Command{
		Use: c.verb + " [ID...]", Short: summary,
		Long:    summary + ".\n\nSelect them by message id or row id, by filters, or by both.\n" + c.warning,
		Example: fmt.Sprintf("  gocap %s %s --dry-run", c.verb, example),
	}
	c.noun, c.filter.States = "message", c.states[:1]
	a.addFilterFlags(cmd, &c.filter)
	flags := cmd.Flags()
	flags.Lookup("state").Usage = joinStates(c.states, " or ")
	flags.BoolVar(&c.all, "all", false, "select all messages in the state")
	flags.IntVar(&c.limit, "limit", 0, "change at most this many, the oldest of each box first")
	flags.BoolVar(&c.dryRun, "dry-run", false, "count the messages, and change nothing")
	flags.BoolVarP(&c.yes, "yes", "y", false, "do not ask for confirmation")
	cmd.Args = func(_ *cobra.Command, ids []string) error { return c.validate(ids) }
	cmd.RunE = a.withDatabase(func(ctx context.Context, db database, ids []string) error { return a.runChange(ctx, db, c, ids) })
	return cmd
}

func (c *change) validate(ids []string) error {
	for _, state := range c.filter.States {
		if !slices.Contains(c.states, state) {
			return fmt.Errorf("%s applies to %s messages, not to %s ones", c.verb, joinStates(c.states, " or "), state)
		}
	}
	unfiltered := reflect.DeepEqual(c.filter, operator.Filter{Box: c.filter.Box, States: c.filter.States})
	if unfiltered && len(ids) == 0 && !c.all {
		return fmt.Errorf("say what to %s: give ids, a filter such as --topic or --since, or --all", c.verb)
	}
	return nil
}

// changeResult adds up the operator's results, of which there is one for each filter.
type changeResult struct {
	DryRun     bool               `json:"dry_run"`
	Done       int                `json:"done"`
	Refused    int                `json:"refused"`
	Refusals   []operator.Refusal `json:"refusals,omitempty"`
	AuditError string             `json:"audit_error,omitempty"`
}

func (r *changeResult) add(part operator.Result) {
	r.Done += part.Done
	r.Refused += part.Refused
	r.Refusals = append(r.Refusals, part.Refusals...)
	r.AuditError = cmp.Or(r.AuditError, part.AuditError)
}

// step is a filter with the result of its dry run.
type step struct {
	filter  operator.Filter
	planned operator.Result
}

func (a *app) runChange(ctx context.Context, db database, c *change, ids []string) error {
	steps, planned, err := a.plan(ctx, db, c, ids)
	if err != nil {
		return err
	}
	if c.dryRun || planned.Done == 0 {
		defer a.noteNoMatch(c.filter, planned.Done+planned.Refused)
		return a.printChange(c, planned)
	}
	if !c.yes && (len(ids) == 0 || c.warning != "") {
		if err := a.confirm(ctx, c, planned.Done); err != nil {
			return err
		}
	}
	var total changeResult
	progress := a.progress(0, func(done int) string {
		return fmt.Sprintf("%s %d of %d…", c.pastTense, total.Done+done, planned.Done)
	})
	for _, s := range steps {
		result := s.planned
		if s.planned.Done > 0 {
			// Most keeps the change to the confirmed number, even if more match by now.
			result, err = c.apply(db.Operator, ctx, s.filter, operator.Bulk{Most: s.planned.Done, ConfirmReplay: true, Progress: progress})
		}
		if total.add(withPlannedRefusals(result, s.planned)); err != nil {
			break
		}
	}
	if err != nil && total.Done == 0 {
		return err
	}
	return cmp.Or(err, a.printChange(c, total))
}

// withPlannedRefusals adds the refusals of the dry run to a change that stopped before reaching them.
func withPlannedRefusals(result, planned operator.Result) operator.Result {
	if result.Refused < planned.Refused {
		result.Refused, result.Refusals = planned.Refused, planned.Refusals
	}
	return result
}

func (a *app) plan(ctx context.Context, db database, c *change, ids []string) (steps []step, total changeResult, err error) {
	total.DryRun = c.dryRun
	filters := perBox(c.filter)
	if len(ids) > 0 {
		if filters, err = db.restrictToIDs(ctx, c.filter, ids); err != nil {
			return nil, total, err
		}
	}
	progress := a.progress(time.Second, func(done int) string { return fmt.Sprintf("Counted %d…", total.Done+done) })
	for _, f := range filters {
		planned, err := c.apply(db.Operator, ctx, f, operator.Bulk{DryRun: true, Most: max(0, c.limit-total.Done), Progress: progress})
		if err != nil {
			return nil, total, err
		}
		steps = append(steps, step{f, planned})
		if total.add(planned); c.limit > 0 && total.Done >= c.limit {
			break
		}
	}
	return steps, total, nil
}

// progress prints a line after the delay, and then at most once a second.
func (a *app) progress(delay time.Duration, line func(done int) string) operator.ProgressFunc {
	next := time.Now().Add(delay)
	return func(soFar operator.Result) {
		if soFar.Done > 0 && !time.Now().Before(next) {
			a.notef("%s", line(soFar.Done))
			next = time.Now().Add(time.Second)
		}
	}
}

func (c *change) describe(count int) string {
	return plural(count, strings.TrimSpace(joinStates(c.filter.States, " or ")+" "+c.noun))
}

func (a *app) confirm(ctx context.Context, c *change, count int) error {
	a.notef("%s", strings.TrimSpace(fmt.Sprintf("This will %s %s. %s", c.verb, c.describe(count), c.warning)))
	if !a.env.Interactive {
		return exitf(ExitNotConfirmed, "nothing was changed: there is no terminal to confirm on; pass --yes")
	}
	_, _ = fmt.Fprint(a.env.Stderr, "Continue? [y/N] ")
	answers := make(chan string, 1)
	go func() { // a read cannot be cancelled; after Ctrl-C it ends with the process
		line, _ := bufio.NewReader(a.env.Stdin).ReadString('\n')
		answers <- strings.ToLower(strings.TrimSpace(line))
	}()
	select {
	case answer := <-answers:
		if answer == "y" || answer == "yes" {
			return nil
		}
	case <-ctx.Done():
	}
	return exitf(ExitNotConfirmed, "nothing was changed")
}

func (a *app) printChange(c *change, r changeResult) error {
	switch {
	case a.json:
		if err := a.printJSON(r); err != nil {
			return err
		}
	case r.DryRun:
		a.linef("Would %s %s.", c.verb, c.describe(r.Done))
	default:
		a.linef("%s %s.", c.pastTense, c.describe(r.Done))
	}
	a.warnOfAuditError(r.AuditError)
	for _, refusal := range r.Refusals {
		a.notef("%s: %s", refusal.ID, refusal.Why)
	}
	if r.Refused > 0 {
		return exitf(ExitProblems, "refused %s", plural(r.Refused, c.noun))
	}
	return nil
}

func (a *app) warnOfAuditError(text string) {
	if text != "" {
		a.notef("Warning: the change is missing from the audit log: %s", text)
	}
}

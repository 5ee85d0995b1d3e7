package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/spf13/cobra"

	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/saga/sagastate"
)

// stuckCall returns the call of a step that needs attention, or nil.
func stuckCall(s *sagastate.Saga, step string) *sagastate.Call {
	for _, st := range s.Steps {
		if call := st.InFlight(); st.Name == step && call != nil && call.Stuck {
			return call
		}
	}
	return nil
}

func repairAdvice(call *sagastate.Call) string {
	switch {
	case call.HasRun():
		return "the participant has done the work, so do not repeat it. Resolving continues the saga forward without the result."
	case !call.Halted:
		return "the command may still run, or may have run. Do not do its work by hand; restore the participant and retry. " +
			"If a retry cannot help, check in the participant what has happened before you resolve the step."
	case call.Op == sagastate.Cancel:
		return "no command can still run. Retry, or make sure by hand that the step's action has no effect and resolve the step."
	}
	return "no command can still run. Retry, or do its work by hand and resolve the step."
}

func (a *app) sagaRetryCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use: "retry {NAME ID | --all}", Short: "Send the commands that need attention again",
		Long: `Send the commands that need attention again, for one saga or with --all for many.
With --all it counts the sagas, asks, and then retries at most that many, the oldest first.`,
		Example: `  gocap saga retry checkout order-17
  gocap saga retry --all --name checkout --cause 'step stock, compensate: no reply within *'`,
	}
	c, flags := &change{verb: "retry", pastTense: "Retried", noun: "saga"}, cmd.Flags()
	flags.BoolVar(&c.all, "all", false, "select all sagas that need attention")
	name := flags.String("name", "", "with --all, only sagas with this name")
	cause := flags.String("cause", "", "with --all, only sagas with this whole cause, from 'gocap saga causes'")
	flags.BoolVar(&c.dryRun, "dry-run", false, "with --all, count the sagas, and change nothing")
	flags.BoolVarP(&c.yes, "yes", "y", false, "with --all, do not ask for confirmation")
	cmd.Args = func(_ *cobra.Command, args []string) error {
		switch {
		case c.all && len(args) > 0:
			return errors.New("give either NAME ID or --all; select sagas for --all with --name and --cause")
		case !c.all && slices.ContainsFunc([]string{"name", "cause", "dry-run", "yes"}, flags.Changed):
			return errors.New("--name, --cause, --dry-run and --yes need --all")
		case !c.all && len(args) != 2:
			return errors.New("say what to retry: give NAME ID, or --all")
		}
		return nil
	}
	cmd.RunE = a.withDatabase(func(ctx context.Context, db database, args []string) error {
		if c.all {
			return a.retrySagas(ctx, db, c, *name, *cause)
		}
		return a.printSagaRepair(db.RetrySaga(ctx, args[0], args[1]))
	})
	return cmd
}

func (a *app) retrySagas(ctx context.Context, db database, c *change, name, cause string) error {
	planned, err := db.RetrySagas(ctx, name, cause, operator.Bulk{DryRun: true})
	if err != nil {
		return err
	}
	total := changeResult{DryRun: c.dryRun}
	if c.dryRun || planned.Done == 0 {
		if cause != "" && planned.Done+planned.Refused == 0 {
			defer a.notef("--cause must be a whole cause, as 'gocap saga causes' prints it.")
		}
		total.add(planned)
		return a.printChange(c, total)
	}
	if !c.yes {
		if err := a.confirm(ctx, c, planned.Done); err != nil {
			return err
		}
	}
	progress := a.progress(0, func(done int) string { return fmt.Sprintf("%s %d of %d…", c.pastTense, done, planned.Done) })
	result, err := db.RetrySagas(ctx, name, cause, operator.Bulk{Most: planned.Done, Through: planned.Through, Progress: progress})
	if err != nil && result.Done == 0 {
		return err
	}
	total.add(withPlannedRefusals(result, planned))
	return cmp.Or(err, a.printChange(c, total))
}

func (a *app) sagaResolveCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use: "resolve NAME ID STEP --note TEXT", Short: "Continue a saga after doing a step's work by hand", Args: cobra.ExactArgs(3),
		Long: `Continue a saga without the step's command that needs attention. 'gocap saga show' says which case applies:

  - No command can still run. It is safe to do its work by hand, and then to resolve the step.
    For a cancel command, make sure that the step's action has no effect.
  - The participant has done the work. Do not repeat it. Resolving continues the saga forward
    without the result, also for a cancel command.
  - The command may still run, or may have run. Restore the participant and retry instead.

A resolved action has no result, so later steps see empty values in its place.
If none of the step's commands needs attention, this resolves the step's first open conflict.`,
		Example: "  gocap saga resolve checkout order-17 payment --note 'refunded by bank transfer'",
	}
	note := cmd.Flags().String("note", "", "what was done, for the audit log (required)")
	cmd.RunE = a.withDatabase(func(ctx context.Context, db database, args []string) error {
		before, readErr := db.Saga(ctx, args[0], args[1])
		if readErr != nil && *note != "" { // a missing note is reported first, by ResolveSaga
			return readErr
		}
		result, err := db.ResolveSaga(ctx, args[0], args[1], args[2], *note)
		if result.Done > 0 {
			if call := stuckCall(before, args[2]); call != nil && !call.Halted && !call.HasRun() {
				a.notef("Warning: the %s command may still run, or may have run. Check in the participant that the step has the effect you declared, once.", call.Op)
			}
		}
		return a.printSagaRepair(result, err)
	})
	return cmd
}

func (a *app) sagaAbortCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use: "abort NAME ID --reason TEXT", Short: "Stop a saga and compensate its steps", Args: cobra.ExactArgs(2),
		Long: `Stop a saga and compensate its steps. It is refused once a step cannot be undone.
While an action that cannot be undone is in flight, the saga goes on if that action has already run.`,
		Example: "  gocap saga abort checkout order-17 --reason 'cancelled by the customer'",
	}
	reason := cmd.Flags().String("reason", "", "why, for the saga and the audit log (required)")
	cmd.RunE = a.withDatabase(func(ctx context.Context, db database, args []string) error {
		return a.printSagaRepair(db.AbortSaga(ctx, args[0], args[1], *reason))
	})
	return cmd
}

func (a *app) printSagaRepair(result operator.Result, err error) error {
	if err != nil {
		return err
	}
	a.warnOfAuditError(result.AuditError)
	if result.Refused > 0 {
		return exitf(ExitProblems, "nothing was changed: %s", result.Refusals[0].Why)
	}
	return a.print(result, table{{"Recorded. The saga continues at its coordinator's next poll."}})
}

package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"strconv"
	"time"

	"github.com/spf13/cobra"

	"github.com/capbus/gocap/internal/message/envelope"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/saga/sagastate"
)

func (a *app) sagaCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use: "saga", Short: "Inspect and repair sagas, in the coordinating service's database", Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	cmd.AddCommand(a.sagaListCommand(), a.sagaCausesCommand(), a.sagaRetryCommand(), a.sagaResolveCommand(), a.sagaAbortCommand(), a.sagaEraseCommand(), &cobra.Command{
		Use: "show NAME ID", Short: "Show a saga's data and steps", Args: cobra.ExactArgs(2), RunE: a.withDatabase(a.showSaga),
	})
	return cmd
}

func (a *app) sagaListCommand() *cobra.Command {
	var f operator.SagaFilter
	cmd := &cobra.Command{Use: "list", Short: "List sagas, newest first", Args: cobra.NoArgs}
	cmd.Flags().StringVar(&f.Name, "name", "", "only sagas with this name")
	cmd.Flags().StringVar((*string)(&f.Status), "status", "", fmt.Sprint("one of ", sagastate.Statuses()))
	cmd.Flags().StringVar(&f.After, "after", "", "continue after the saga with this run id")
	cmd.Flags().IntVar(&f.Limit, "limit", operator.DefaultLimit, "list at most this many")
	text := cmd.Flags().String("contains", "", "only sagas whose data, reasons or errors contain these words; this can read all sagas")
	cmd.RunE = a.withDatabase(func(ctx context.Context, db database, _ []string) (err error) {
		var sagas []*sagastate.Saga
		if cmd.Flags().Changed("contains") {
			var encrypted int
			if sagas, encrypted, err = db.FindSagas(ctx, f, *text); encrypted > 0 {
				defer a.notef("Encrypted sagas that were not searched: %d. They may contain the text; search by id instead.", encrypted)
			}
		} else {
			sagas, err = db.Sagas(ctx, f)
		}
		if err != nil {
			return err
		}
		t := table{{"NAME", "ID", "STATUS", "DEFINITION", "STARTED", "CAUSE"}}
		for _, s := range sagas {
			t.add(s.Name, s.ID, string(s.Status), s.Definition, formatTime(s.StartedAt), shorten(cmp.Or(s.Problem(), s.Reason)))
		}
		err = a.print(nonNil(sagas), t)
		if len(sagas) == f.Limit {
			a.notef("There may be more; continue with --after %s", sagas[f.Limit-1].Run)
		}
		return err
	})
	return cmd
}

func (a *app) sagaCausesCommand() *cobra.Command {
	cmd := &cobra.Command{Use: "causes", Short: "Count the sagas that need attention by cause", Args: cobra.NoArgs}
	name := cmd.Flags().String("name", "", "only sagas with this name")
	cmd.RunE = a.withDatabase(func(ctx context.Context, db database, _ []string) error {
		causes, more, err := db.SagaCauses(ctx, *name)
		if err != nil {
			return err
		}
		t := table{{"COUNT", "NAME", "CAUSE"}}
		for _, c := range causes {
			t.add(strconv.Itoa(c.Count), c.Name, c.Cause)
		}
		err = a.print(nonNil(causes), t)
		if more {
			a.notef("Only the newest %d sagas were examined, so counts are lower bounds.", operator.MaxGrouped)
		}
		return err
	})
	return cmd
}

func (a *app) showSaga(ctx context.Context, db database, args []string) error {
	s, err := db.Saga(ctx, args[0], args[1])
	if err != nil {
		return err
	}
	data := string(s.Data)
	if s.Erased {
		data = "(erased)"
	} else if id := envelope.KeyID(s.Data); id != "" {
		data = "encrypted with key " + id
	}
	summary := table{{"Status", string(s.Status)}, {"Cause", s.Reason}, {"Run", s.Run}, {"Definition", s.Definition}, {"Data", data}}
	if s.Aborted != "" && s.Reason == "" {
		summary.add("Aborted", s.Aborted+" (pending, or it came too late)")
	} else if s.Aborted != "" {
		summary.add("Aborted", s.Aborted)
	}
	if !s.Status.Finished() && errors.Is(db.CheckAbortSaga(ctx, s), sagastate.ErrTooLate) {
		summary.add("Abort", "not possible: "+sagastate.ErrTooLate.Error())
	}
	if err := a.print(s, summary); err != nil || a.json {
		return err
	}
	steps := table{{"STEP", "COMMAND", "STATE", "STARTED", "TOOK", "ERROR"}}
	for _, step := range s.Steps {
		if len(step.Calls) == 0 {
			steps.add(step.Name, "", "not started", "", "", "")
		}
		for _, c := range step.Calls {
			if c.BeforeStart {
				steps.add(step.Name, string(c.Op), c.State(), "before the saga", "", "")
				continue
			}
			took := cmp.Or(c.EndedAt, time.Now()).Sub(c.StartedAt).Round(time.Millisecond)
			steps.add(step.Name, string(c.Op), c.State(), formatTime(c.StartedAt), took.String(), c.Error)
		}
	}
	a.linef("")
	if err := a.printTable(steps); err != nil {
		return err
	}
	a.printSagaProblems(s)
	return nil
}

func (a *app) printSagaProblems(s *sagastate.Saga) {
	for _, step := range s.Steps {
		if call := stuckCall(s, step.Name); call != nil {
			a.linef("")
			a.linef("Step %s, %s: %s", step.Name, call.Op, repairAdvice(call))
		}
	}
	for _, c := range s.Conflicts {
		a.linef("")
		switch {
		case c.Resolved:
			a.linef("Resolved conflict in step %s: %s", c.Step, c.Problem)
		case stuckCall(s, c.Step) != nil:
			a.linef("Conflict in step %s: %s. Repair the step's command first, because 'resolve' applies to that.", c.Step, c.Problem)
		default:
			a.linef("Conflict in step %s: %s", c.Step, c.Problem)
		}
	}
}

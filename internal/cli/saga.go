package cli

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/saga/sagastate"
	"github.com/capbus/gocap/storage"
)

func (a *app) sagaCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use: "saga", Short: "Inspect and repair sagas, in the coordinating service's database", Args: cobra.NoArgs,
		RunE: func(cmd *cobra.Command, _ []string) error { return cmd.Help() },
	}
	cmd.AddCommand(a.sagaListCommand(), a.sagaResolveCommand(), &cobra.Command{
		Use: "show NAME ID", Short: "Show a saga's data and steps", Args: cobra.ExactArgs(2), RunE: a.withDatabase(a.showSaga),
	}, &cobra.Command{
		Use: "retry NAME ID", Short: "Send the commands that need attention again", Args: cobra.ExactArgs(2),
		RunE: a.withDatabase(func(ctx context.Context, db database, args []string) error {
			return a.printSagaRepair(db.RetrySaga(ctx, args[0], args[1]))
		}),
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
	cmd.RunE = a.withDatabase(func(ctx context.Context, db database, _ []string) error {
		sagas, err := db.Sagas(ctx, f)
		if err != nil {
			return err
		}
		t := table{{"NAME", "ID", "STATUS", "DEFINITION", "STARTED", "CAUSE"}}
		for _, s := range sagas {
			t.add(s.Name, s.ID, string(s.Status), s.Definition, formatTime(s.StartedAt), shorten(cmp.Or(s.Problem(), s.Reason)))
		}
		if err = a.print(nonNil(sagas), t); len(sagas) == f.Limit {
			a.notef("There may be more; continue with --after %s", sagas[f.Limit-1].Run)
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
	summary := table{{"Status", string(s.Status)}, {"Cause", s.Reason}, {"Run", s.Run}, {"Definition", s.Definition}, {"Data", string(s.Data)}}
	if err := a.print(s, summary); err != nil || a.json {
		return err
	}
	steps := table{{"STEP", "COMMAND", "STATE", "STARTED", "TOOK", "ERROR"}}
	for _, step := range s.Steps {
		if len(step.Calls) == 0 {
			steps.add(step.Name, "", "not started", "", "", "")
		}
		for _, c := range step.Calls {
			took := cmp.Or(c.EndedAt, time.Now()).Sub(c.StartedAt).Round(time.Millisecond)
			steps.add(step.Name, string(c.Op), c.State(), formatTime(c.StartedAt), took.String(), c.Error)
		}
	}
	a.linef("")
	return a.printTable(steps)
}

func (a *app) sagaResolveCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use: "resolve NAME ID STEP --note TEXT", Short: "Continue a saga after doing a step's work by hand", Args: cobra.ExactArgs(3),
		Long: `Declare that the step's command, which needs attention, has been carried out by hand.
For a cancel command, declare that the step's action has no effect.
A resolved action has no result, so later steps see empty values in its place.`,
		Example: "  gocap saga resolve checkout order-17 payment --note 'refunded by bank transfer'",
	}
	note := cmd.Flags().String("note", "", "what was done, for the audit log (required)")
	cmd.RunE = a.withDatabase(func(ctx context.Context, db database, args []string) error {
		return a.printSagaRepair(db.ResolveSaga(ctx, args[0], args[1], args[2], *note))
	})
	return cmd
}

func (a *app) printSagaRepair(result operator.Result, err error) error {
	if err != nil {
		return err
	}
	if a.warnOfAuditError(result.AuditError); result.Refused > 0 {
		return exitf(ExitProblems, "nothing was changed: %s", result.Refusals[0].Why)
	}
	return a.print(result, table{{"Recorded. The saga continues at its coordinator's next poll."}})
}

func (d doctor) checkSagas(ctx context.Context) (findings []finding, err error) {
	var names []string
	for _, status := range []sagastate.Status{sagastate.NeedsAttention, sagastate.Running, sagastate.Compensating} {
		sagas, err := d.db.Sagas(ctx, operator.SagaFilter{Status: status, Limit: storage.MaxPage})
		if err != nil {
			return findings, err
		}
		for _, s := range sagas {
			names = append(names, s.Name)
		}
		if status == sagastate.NeedsAttention && len(sagas) > 0 {
			findings = append(findings, problem("sagas need attention, such as "+sagas[0].Name+" "+sagas[0].ID,
				"Run 'gocap saga list --status attention', then retry or resolve each."))
		}
	}
	slices.Sort(names)
	for _, name := range slices.Compact(names) {
		versions, err := d.db.UnservedSagaVersions(ctx, name)
		if err != nil {
			return findings, err
		}
		for _, version := range versions {
			findings = append(findings, problem("unfinished sagas of "+name+" "+version+" have no running coordinator", "Deploy the Coordinator of that version."))
		}
	}
	return findings, nil
}

func (a *app) migrateSagasCommand() *cobra.Command {
	cmd := &cobra.Command{Use: "sagas", Short: "Create the table for a saga coordinator or participant", Args: cobra.NoArgs}
	printSQL := cmd.Flags().Bool("sql", false, "print the SQL instead")
	cmd.RunE = a.withDatabase(func(ctx context.Context, db database, _ []string) error {
		if !*printSQL {
			return db.store.MigrateSagas(ctx)
		}
		schema, err := db.store.SagaSchema()
		_, _ = fmt.Fprint(a.out, schema)
		return err
	})
	return cmd
}

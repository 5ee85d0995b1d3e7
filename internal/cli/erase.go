package cli

import (
	"context"

	"github.com/spf13/cobra"

	"github.com/capbus/gocap/operator"
)

const cannotRestore = "Erased content cannot be restored."

func (a *app) sagaEraseCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use: "erase NAME ID", Short: "Remove the content of a finished saga and its markers, in all databases", Args: cobra.ExactArgs(2),
		Long: `Remove the data, results, reasons and errors of a finished saga. Ids and outcomes stay.
Give the databases of the coordinator and of all participants. The command can be repeated.

The saga's messages are not affected; find them with 'gocap search', and use 'gocap erase'.`,
		Example: "  gocap saga list --contains zoe@example.com\n  gocap saga erase checkout order-17",
	}
	yes := cmd.Flags().BoolP("yes", "y", false, "do not ask for confirmation")
	cmd.RunE = a.withServices(func(ctx context.Context, s *services, args []string) error {
		if !*yes {
			if err := a.confirm(ctx, &change{verb: "erase", noun: "saga", warning: cannotRestore}, 1); err != nil {
				return err
			}
		}
		// This leaves out the databases that do not answer, and withServices reports them.
		if _, err := readEach(ctx, s, func(context.Context, database) (struct{}, error) { return struct{}{}, nil }); err != nil {
			return err
		}
		result, err := s.operators().EraseSaga(ctx, args[0], args[1])
		if err != nil || result.Refused > 0 {
			return a.printSagaRepair(result, err)
		}
		a.warnOfAuditError(result.AuditError)
		return a.print(result, table{{"Erased the saga and " + plural(result.Done-1, "marker") + ". Its messages, and markers in other databases, remain."}})
	})
	return cmd
}

func (a *app) eraseAuditCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use: "erase-audit TEXT", Short: "Remove the keys, error texts and notes that contain a text from the audit log, in all databases", Args: cobra.ExactArgs(1),
		Example: "  gocap erase-audit zoe@example.com", ValidArgsFunction: cobra.NoFileCompletions,
	}
	yes := cmd.Flags().BoolP("yes", "y", false, "do not ask for confirmation")
	cmd.RunE = a.withServices(func(ctx context.Context, s *services, args []string) error {
		c := &change{verb: "erase the text from", pastTense: "Erased the text from", noun: "audit log", warning: cannotRestore}
		if !*yes {
			if err := a.confirm(ctx, c, len(s.databases)); err != nil {
				return err
			}
		}
		results, err := readEach(ctx, s, func(ctx context.Context, db database) (operator.Result, error) {
			return db.EraseFromAudit(ctx, args[0])
		})
		if err != nil {
			return err
		}
		var total changeResult
		for _, r := range results {
			total.add(r)
		}
		c.noun = "audit record"
		return a.printChange(c, total)
	})
	return cmd
}

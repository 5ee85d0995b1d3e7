package cli

import (
	"context"
	"slices"

	"github.com/spf13/cobra"

	"github.com/capbus/gocap/internal/message/contract"
)

func (a *app) contractsCommand() *cobra.Command {
	return &cobra.Command{
		Use:   "contracts FILE...",
		Short: "Compare what services read with what they publish",
		Long: `Compare the AsyncAPI files that captest.Contract has written. It needs no database.

It exits with 3 for a field that is read but never written, and for types that do not fit.
It also lists optional fields and subscriptions without a publisher, and what it could not check.`,
		Example: "  gocap contracts */asyncapi.json",
		Args:    cobra.MinimumNArgs(1),
		RunE:    a.run(a.checkContracts),
	}
}

func (a *app) checkContracts(_ context.Context, files []string) error {
	findings, err := contract.Check(files...)
	switch {
	case err != nil:
	case a.json:
		err = a.printJSON(nonNil(findings))
	case len(findings) == 0:
		a.linef("Every subscription has a publisher, and their types fit.")
	default:
		for _, f := range findings {
			a.linef("%s", f)
		}
	}
	if err == nil && slices.ContainsFunc(findings, contract.Finding.Breaks) {
		return exitf(ExitProblems, "the contracts do not fit")
	}
	return err
}

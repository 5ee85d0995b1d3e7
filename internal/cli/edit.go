package cli

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/capbus/gocap/internal/message/wire"
	"github.com/capbus/gocap/internal/util/textdiff"
	"github.com/capbus/gocap/operator"
)

type editFlags struct {
	save, file, digest, group string
	yes, dryRun, overtaken    bool
}

func (a *app) editCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use: "edit ID", Short: "Replace the body of a retrying, failed or held inbox message, and retry it", Args: cobra.ExactArgs(1),
		Long: `Replace the body of a retrying, failed or held inbox message, and retry it. It keeps its place in the order of its key.

Save the body with --save, which prints its digest. Correct the file, and pass it with --file.
The change is refused if the stored body no longer has that digest.`,
		Example:           "  gocap edit ID --group billing --save body.json\n  gocap edit ID --group billing --file body.json --digest DIGEST",
		ValidArgsFunction: cobra.NoFileCompletions,
	}
	var f editFlags
	flags := cmd.Flags()
	flags.StringVar(&f.save, "save", "", "write the stored body to this new file, and change nothing")
	flags.StringVar(&f.file, "file", "", "the file with the new body")
	flags.StringVar(&f.digest, "digest", "", "the SHA-256 of the body that is replaced")
	flags.StringVar(&f.group, "group", "", "the group, if the message has failed in several")
	flags.BoolVar(&f.dryRun, "dry-run", false, "show the difference, and change nothing")
	flags.BoolVar(&f.overtaken, "overtaken", false, overtakenUsage)
	flags.BoolVarP(&f.yes, "yes", "y", false, "do not ask for confirmation")
	cmd.MarkFlagsOneRequired("save", "file")
	cmd.MarkFlagsMutuallyExclusive("save", "file")
	cmd.MarkFlagsRequiredTogether("file", "digest")
	cmd.RunE = a.withDatabase(func(ctx context.Context, db database, args []string) error {
		m, err := db.readFailed(ctx, args[0], f.group)
		if err != nil {
			return err
		}
		if err := m.CheckEditable(); err != nil {
			return exitf(ExitProblems, "nothing was changed: %v", err)
		}
		if f.save != "" {
			return a.saveBody(m, f.save)
		}
		return a.editBody(ctx, db, m, f)
	})
	return cmd
}

// readFailed returns the only failed or retrying inbox row of an id, with its content. group may be empty.
func (db database) readFailed(ctx context.Context, id, group string) (*operator.Message, error) {
	rows, err := db.find(ctx, id)
	if err != nil || len(rows) == 0 {
		return nil, cmp.Or(err, notFound(id))
	}
	rows = slices.DeleteFunc(rows, func(m *operator.Message) bool {
		hasFailed := m.State == operator.Failed || m.State == operator.Retrying
		return boxOf(m) != operator.Received || !hasFailed || group != "" && m.Group != group
	})
	switch len(rows) {
	case 0:
		return nil, exitf(ExitProblems, "nothing was changed: the message is not retrying, failed or held in the inbox, or --group excludes it; see: gocap show %s", shellQuote(id))
	case 1:
		return db.Read(ctx, operator.Received, rows[0].ID)
	}
	return nil, exitf(ExitUsage, "the message has failed in several subscriptions; pass --group, or a row id from: gocap show %s", shellQuote(id))
}

func (a *app) saveBody(m *operator.Message, path string) error {
	file, err := os.OpenFile(filepath.Clean(path), os.O_WRONLY|os.O_CREATE|os.O_EXCL, 0o600)
	if err != nil {
		return err
	}
	_, err = file.Write(m.Body)
	if err := errors.Join(err, file.Close()); err != nil {
		return err
	}
	next := fmt.Sprintf("Correct the file, then run: gocap %sedit %s --file %s --digest %s", a.where.tableArgs(), m.ID, shellQuote(path), m.BodyDigest())
	if a.where.service != "" {
		next += " --service " + shellQuote(string(a.where.service))
	}
	return a.print(map[string]string{"id": m.ID, "digest": m.BodyDigest()}, table{{next}})
}

func (a *app) editBody(ctx context.Context, db database, m *operator.Message, f editFlags) error {
	body, err := os.ReadFile(f.file)
	if err != nil {
		return err
	}
	edit := operator.Edit{Digest: f.digest, Body: body, ConfirmOvertaken: f.overtaken, DryRun: true}
	if err := edit.Check(m); err != nil {
		return exitf(ExitProblems, "nothing was changed: %v", err)
	}
	a.printDifference(wire.Expanded(m.Body), wire.Expanded(body))
	c := &change{verb: "edit and retry", pastTense: "Edited and retried", noun: "message", warning: "The old body is not kept."}
	planned, err := db.EditAndRetry(ctx, m.ID, edit)
	if err != nil {
		return err
	}
	total := changeResult{DryRun: f.dryRun}
	if f.dryRun || planned.Refused > 0 {
		total.add(planned)
		return a.printChange(c, total)
	}
	edit.DryRun = false
	edit.ConfirmOvertaken = planned.Overridden > 0 // one that is overtaken while the user reads is still refused
	if !f.yes {
		a.noteOverrides(changeResult{Overridden: planned.Overridden, Overrides: planned.Overrides})
		if err := a.confirm(ctx, c, 1); err != nil {
			return err
		}
	}
	result, err := db.EditAndRetry(ctx, m.ID, edit)
	if err != nil {
		return err
	}
	total.add(result)
	return a.printChange(c, total)
}

// printDifference uses the notation of git diff --word-diff.
func (a *app) printDifference(from, to []byte) {
	var diff strings.Builder
	for _, p := range textdiff.Summary(string(from), string(to)) {
		diff.WriteString(p.Same)
		if p.Removed != "" {
			diff.WriteString("[-" + p.Removed + "-]")
		}
		if p.Added != "" {
			diff.WriteString("{+" + p.Added + "+}")
		}
	}
	for line := range strings.SplitSeq(diff.String(), "\n") {
		a.notef("%s", line)
	}
}

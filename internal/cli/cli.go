package cli

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"io"
	"runtime/debug"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/spf13/pflag"

	"github.com/capbus/gocap/internal/address"
	"github.com/capbus/gocap/internal/sqltx/database/mysqltx"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/saga/sagastate"
)

// Env is the environment of one invocation.
type Env struct {
	Stdin          io.Reader
	Stdout, Stderr io.Writer
	Getenv         func(string) string
	Interactive    bool // Stdin is a terminal
	ShowProgress   bool // Stderr is a terminal
}

// The exit codes other than 0.
const (
	ExitFailure      = 1
	ExitUsage        = 2
	ExitProblems     = 3 // a check found problems, or messages were refused
	ExitNotFound     = 4
	ExitNotConfirmed = 5
	ExitInterrupted  = 130
)

// exitError is an error with a specific exit code.
type exitError struct {
	code int
	text string
}

func (e exitError) Error() string { return e.text }

func exitf(code int, format string, args ...any) error {
	return exitError{code: code, text: fmt.Sprintf(format, args...)}
}

// app holds the global flags and the output of one invocation.
type app struct {
	env Env
	// out keeps the first write error, which Run reports when it flushes.
	out *bufio.Writer

	where      locationFlags
	json       bool
	actor      string
	timeout    time.Duration
	answerTime time.Duration // see Operator.WithAnswerTime
	started    bool          // the arguments were accepted
}

// Run executes a command line and returns its exit code.
func Run(ctx context.Context, args []string, env Env) int {
	a := &app{env: env, out: bufio.NewWriter(env.Stdout)}
	root := a.rootCommand() //nolint:contextcheck // cobra passes the context on
	root.SetArgs(append([]string{}, args...))
	cmd, err := root.ExecuteContextC(mysqltx.WithProtocol(ctx, mysqltx.AsText)) // every query is gocap's own
	if err = cmp.Or(err, a.out.Flush()); err == nil {
		return 0
	}
	text := hideAddresses(err.Error(), args)
	if other, ok := errors.AsType[otherTablesError](err); ok {
		text = withArgs(text, other.args)
	} else {
		text = a.withLocation(text, "")
	}
	for line := range strings.SplitSeq("gocap: "+strings.TrimSpace(text), "\n") {
		a.note(strings.ReplaceAll(line, "\t", "  "))
	}
	code := a.exitCode(ctx, err)
	if code == ExitUsage {
		a.note("See '" + cmd.CommandPath() + " --help'.")
	}
	return code
}

// hideAddresses is needed because an address in the wrong place is quoted in the error.
func hideAddresses(text string, args []string) string {
	for _, arg := range args {
		for rest, more := arg, true; more; _, rest, more = strings.Cut(rest, "=") { // as in --db=NAME=ADDRESS
			if kind := address.Detect(rest); kind != address.KindUnknown && kind != address.KindSQLite {
				text = strings.ReplaceAll(text, rest, address.Redact(rest))
			}
		}
	}
	return text
}

func (a *app) exitCode(ctx context.Context, err error) int {
	var exit exitError
	switch {
	case ctx.Err() != nil:
		return ExitInterrupted
	case errors.As(err, &exit):
		return exit.code
	case errors.Is(err, operator.ErrNotFound), errors.Is(err, sagastate.ErrNotFound), errors.Is(err, operator.ErrUnknownSchedule):
		return ExitNotFound
	case errors.Is(err, operator.ErrScheduleEnded):
		return ExitProblems
	case !a.started, errors.Is(err, operator.ErrInvalid):
		return ExitUsage
	}
	return ExitFailure
}

func (a *app) rootCommand() *cobra.Command {
	root := &cobra.Command{
		Use:   "gocap",
		Short: "Inspect and repair the messages in a gocap database",
		Long: `Inspect and repair the messages in a gocap database.

Exit codes: 0 success, 1 failure, 2 wrong usage, 3 problems found or messages refused,
4 not found, 5 not confirmed, 130 interrupted.`,
		Example: `  export GOCAP_DB=postgres://shop@localhost/shop
  gocap doctor
  gocap failures
  gocap retry --group billing --error timeout`,
		SilenceErrors: true,
		SilenceUsage:  true,
	}
	if info, ok := debug.ReadBuildInfo(); ok {
		root.Version = info.Main.Version
	}
	root.SetOut(a.out)
	root.SetErr(a.env.Stderr)
	flags := root.PersistentFlags()
	flags.Var(&a.where.addresses, "db", "PostgreSQL, MySQL or MongoDB URL, or SQLite path; for several, repeat it as NAME=URL (or GOCAP_DB)")
	flags.Var(&a.where.service, "service", "use only the database with this name")
	flags.Var(&a.where.schemas, "schema", "schema of the tables; NAME=SCHEMA for one of several databases (or GOCAP_SCHEMA)")
	flags.Var(&a.where.prefixes, "table-prefix", "prefix of the tables or collections, if not cap_; also as NAME=PREFIX (or GOCAP_TABLE_PREFIX)")
	completeFlag(root, "service", a.completeServices)
	flags.StringVar(&a.actor, "actor", "", "name in the audit log (or GOCAP_ACTOR; default user@host)")
	flags.BoolVar(&a.json, "json", false, "print JSON")
	flags.DurationVar(&a.timeout, "timeout", 0, "give up after this long (default no limit)")
	flags.DurationVar(&a.answerTime, "answer-time", operator.DefaultAnswerTime,
		"how long one of several databases, or that of the dashboard, may take to connect and answer a lookup")
	group := func(title string, commands ...*cobra.Command) {
		root.AddGroup(&cobra.Group{ID: title, Title: title + ":"})
		for _, cmd := range commands {
			cmd.GroupID = title
			root.AddCommand(cmd)
		}
	}
	group("Inspect", a.statsCommand(), a.keysCommand(), a.tenantsCommand(), a.failuresCommand(), a.listCommand(), a.searchCommand(), a.showCommand(), a.flowCommand(),
		a.exportCommand(), a.instancesCommand(), a.auditCommand(), a.doctorCommand(), a.reconcileCommand(), a.contractsCommand(), a.dashboardCommand())
	group("Change", a.retryCommand(), a.editCommand(), a.runNowCommand(), a.giveUpCommand(), a.replayCommand(), a.cancelCommand(), a.deleteCommand(), a.eraseCommand(), a.eraseAuditCommand(),
		a.pauseCommand(), a.resumeCommand(), a.unsubscribeCommand(), a.workersCommand(), a.sagaCommand(), a.scheduleCommand(), a.migrateCommand(), a.importCommand())
	return root
}

// run adapts a command's function. It rejects empty values, because an unset shell
// variable must not widen a filter or select another database.
func (a *app) run(f func(ctx context.Context, args []string) error) func(*cobra.Command, []string) error {
	return func(cmd *cobra.Command, args []string) (err error) {
		cmd.Flags().Visit(func(flag *pflag.Flag) {
			value, kind := flag.Value.String(), flag.Value.Type()
			if value == "" {
				err = fmt.Errorf("--%s is empty", flag.Name)
			} else if (kind == "int" || kind == "duration") && (value[0] == '-' || value == "0" || value == "0s") {
				err = fmt.Errorf("--%s is %s; it must be positive", flag.Name, value)
			}
		})
		if slices.Contains(args, "") {
			err = errors.New("an argument is empty")
		}
		if err != nil {
			return err
		}
		a.started = true
		ctx := cmd.Context()
		if a.timeout > 0 {
			var cancel context.CancelFunc
			ctx, cancel = context.WithTimeout(ctx, a.timeout)
			defer cancel()
		}
		return f(ctx, args)
	}
}

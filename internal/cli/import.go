package cli

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"
	_ "time/tzdata" // for --zone in an image without a zone database

	"github.com/spf13/cobra"

	"github.com/capbus/gocap/internal/address"
	"github.com/capbus/gocap/internal/cli/capimport"
	"github.com/capbus/gocap/internal/metadata"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/transport"
)

func (a *app) importCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use: "import", Short: "Take over the messages of a stopped .NET CAP service", Args: cobra.NoArgs,
		Long: `Copy the unfinished and failed messages from .NET CAP's tables into --db, and mark those
that CAP has handled, so that their redelivery is dropped. CAP's tables are only read.

Stop every CAP instance first, and start the Go service afterwards. The command can be repeated.
The exit code is 3 if rows cannot be converted, stored or corrected, or if CAP has deleted messages
since an earlier import; the others are imported.`,
		Example: "  gocap import --from postgres://localhost/billing --zone Asia/Shanghai --subscription 'billing:order.*' --dry-run",
	}
	var cfg capimport.Config
	flags := cmd.Flags()
	from := flags.String("from", "", "PostgreSQL or MySQL URL of CAP's database (or GOCAP_IMPORT_FROM)")
	zone := flags.String("zone", "", "time zone of the CAP service, such as Asia/Shanghai or UTC; its times have none")
	subscriptions := flags.StringArray("subscription", nil, "GROUP:TOPIC or GROUP:TOPIC:NAME of a Go subscription that has a wildcard or a name, or overlaps one that does; can be repeated")
	flags.StringVar(&cfg.Schema, "from-schema", "cap", "CAP's Schema on PostgreSQL, or its TableNamePrefix on MySQL")
	flags.IntVar(&cfg.FailedRetryCount, "failed-retry-count", 50, "CAP's FailedRetryCount; rows with as many attempts have failed permanently")
	flags.StringVar(&cfg.TopicPrefix, "topic-prefix", "", "TopicNamePrefix of both services")
	flags.DurationVar(&cfg.Retention, "retention", 15*24*time.Hour, "how long handled messages are remembered, counted from the import")
	flags.BoolVar(&cfg.DryRun, "dry-run", false, "only count")
	needsSQL := exitf(ExitUsage, "import needs PostgreSQL, MySQL or SQLite in --db; it cannot write to MongoDB")
	run := a.withDatabase(func(ctx context.Context, db database, _ []string) (err error) {
		target, isSQL := db.store.(sqlStore)
		if !isSQL {
			return needsSQL
		}
		if cfg.Zone, err = time.LoadLocation(*zone); err != nil || *zone == "" {
			return exitf(ExitUsage, "--zone must name the time zone of the CAP service, such as Asia/Shanghai or UTC")
		}
		if cfg.Retention <= 0 || cfg.FailedRetryCount < 0 {
			return exitf(ExitUsage, "--retention must be positive, and --failed-retry-count not negative")
		}
		if cfg.Subscriptions, err = parseSubscriptions(*subscriptions); err != nil {
			return err
		}
		loc := location{address: cmp.Or(*from, a.env.Getenv("GOCAP_IMPORT_FROM"))}
		if kind := address.Detect(loc.address); kind != address.KindPostgres && kind != address.KindMySQL {
			return exitf(ExitUsage, "--from or GOCAP_IMPORT_FROM must be a postgres:// or mysql:// URL")
		}
		source, err := loc.openSQL()
		if err != nil {
			return fmt.Errorf("CAP's database: %w", err)
		}
		defer source.Close() //nolint:errcheck // it was only read
		cfg.From = source.DB()
		cfg.To = target.Store
		result, err := a.runImport(ctx, cfg)
		if err != nil {
			err = fmt.Errorf("%w\nThe import is incomplete; repeat it before the Go service starts", err)
		}
		return cmp.Or(err, a.printImport(result, cfg.DryRun))
	})
	cmd.RunE = func(cmd *cobra.Command, args []string) error {
		if loc, err := a.oneLocation(); err == nil && address.Detect(loc.address) == address.KindMongoDB { // before it is asked to create collections
			return needsSQL
		}
		return run(cmd, args)
	}
	return cmd
}

// runImport records the import in the audit log, as package operator does its changes.
func (a *app) runImport(ctx context.Context, cfg capimport.Config) (capimport.Result, error) {
	if cfg.DryRun {
		return capimport.Run(ctx, cfg)
	}
	now := time.Now().UTC()
	e := operator.AuditEntry{
		ID: metadata.AuditID(now), Time: now, Actor: storage.CleanError(a.actorName()), Action: operator.ActionImport,
		Target: storage.CleanError(fmt.Sprintf(".NET CAP schema=%q zone=%q", cfg.Schema, cfg.Zone)),
	}
	save := func(ctx context.Context) error {
		e.UpdatedAt = time.Now().UTC()
		return metadata.Open[operator.AuditEntry](cfg.To, metadata.Audit).Put(ctx, e.ID, e, metadata.AuditRetention)
	}
	if err := save(ctx); err != nil {
		return capimport.Result{}, fmt.Errorf("write the audit log: %w", err)
	}
	result, err := capimport.Run(ctx, cfg)
	e.Finished = true
	e.Result.Done = result.Withdrawn
	e.Result.Refused = len(result.Refused)
	for _, count := range result.Counts {
		e.Result.Done += count.Imported
	}
	if err != nil {
		e.Error = storage.CleanError(err.Error())
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), 5*time.Second)
	defer cancel()
	if err := save(ctx); err != nil {
		a.warnOfAuditError(err.Error())
	}
	return result, err
}

func parseSubscriptions(texts []string) (all []capimport.Subscription, _ error) {
	for _, text := range texts {
		group, rest, _ := strings.Cut(text, ":")
		topic, name, _ := strings.Cut(rest, ":")
		if group == "" || transport.CheckPattern(topic) != nil {
			return nil, exitf(ExitUsage, "--subscription %q is not GROUP:TOPIC or GROUP:TOPIC:NAME", text)
		}
		if s := (capimport.Subscription{Group: group, Topic: topic, Name: name}); !slices.Contains(all, s) {
			all = append(all, s)
		}
	}
	return all, nil
}

type importedQueue struct {
	capimport.Queue
	capimport.Count
}

func (a *app) printImport(r capimport.Result, dryRun bool) error {
	var queues []importedQueue
	for queue, count := range r.Counts {
		queues = append(queues, importedQueue{queue, count})
	}
	slices.SortFunc(queues, func(a, b importedQueue) int { return cmp.Compare(fmt.Sprint(a.Queue), fmt.Sprint(b.Queue)) })
	t := table{{"BOX", "VERSION", "GROUP", "SUBSCRIPTION", "STATE", "IMPORTED", "SKIPPED"}}
	for _, q := range queues {
		t.add(q.Box, q.Version, q.Group, q.Subscriber, q.State.String(), strconv.Itoa(q.Imported), strconv.Itoa(q.Skipped))
	}
	if err := a.print(nonNil(queues), t); err != nil {
		return err
	}
	if r.Withdrawn > 0 {
		a.notef("Withdrawn from --db, because CAP has finished them: %s.", plural(r.Withdrawn, "message"))
	}
	if r.Corrected > 0 {
		a.notef("Corrected, because an earlier import had other options: %s.", plural(r.Corrected, "message"))
	}
	if rec := r.FirstDue; rec != nil {
		a.notef("Check --zone: the first delayed message, %s, is due at %s, which is %s UTC.", rec.MessageID,
			rec.DueAt.Format(time.DateTime+" -07:00"), rec.DueAt.UTC().Format(time.DateTime))
	}
	for _, row := range r.Vanished {
		a.notef("Message %s on %s was imported earlier, and is no longer in CAP's tables. If CAP has finished it, run: gocap give-up %s",
			cmp.Or(row.MessageID, row.ID.String()), row.Topic, row.ID)
	}
	if dryRun {
		a.notef("Nothing was changed. Each version, group and subscription must be one of the Go service; see --subscription.")
	}
	for _, refused := range r.Refused {
		a.notef("%s", refused)
	}
	if len(r.Refused) > 0 {
		return exitf(ExitProblems, "%s cannot be imported", plural(len(r.Refused), "row"))
	}
	if len(r.Vanished) > 0 {
		return exitf(ExitProblems, "the Go service may repeat %s", plural(len(r.Vanished), "message"))
	}
	return nil
}

package cli

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/spf13/cobra"

	"github.com/capbus/gocap/operator"
)

func (a *app) reconcileCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use: "reconcile", Short: "Find published messages that a consumer has not received or handled", Args: cobra.NoArgs,
		Long: `Compare the outbox in --db with the inbox in --consumer-db. It changes nothing.

A group is expected to handle a topic if a running consumer subscribes to it, if its inbox
has messages of it since the period began, or if --group and --topic say so.
The exit code is 3 if there are differences, or if none of the messages could be compared.`,
		Example: "  gocap reconcile --db postgres://localhost/orders --consumer-db billing.db --since 6h",
	}
	r := reconciler{published: operator.Filter{Box: operator.Published}}
	var loc location
	flags := cmd.Flags()
	flags.StringVar(&loc.address, "consumer-db", "", "the consumer's database, or its name in --db (or GOCAP_CONSUMER_DB)")
	flags.StringVar(&loc.schema, "consumer-schema", "", "schema of the consumer's tables")
	flags.StringVar(&loc.prefix, "consumer-table-prefix", "", "prefix of the consumer's tables")
	flags.Var((*timeFlag)(&r.published.AddedFrom), "since", "published at or after this time or age (default 1h)")
	flags.Var((*timeFlag)(&r.published.AddedBefore), "until", "published before this time or age (default 1m)")
	flags.Var((*onceFlag)(&r.published.Topic), "topic", "only this topic")
	flags.Var((*onceFlag)(&r.published.Version), "bus-version", "only this Options.Version of the publisher")
	flags.Var((*onceFlag)(&r.group), "group", "only this consumer group")
	flags.DurationVar(&r.retention, "retention", 24*time.Hour, "the consumer's KeepOnlyIDsFor, or else its SucceedMessageExpiredAfter")
	cmd.RunE = a.withDatabase(func(ctx context.Context, publisher database, _ []string) error {
		if loc.address = cmp.Or(loc.address, a.env.Getenv("GOCAP_CONSUMER_DB")); loc.address == "" {
			return exitf(ExitUsage, "the consumer's database is not given; pass --consumer-db or set GOCAP_CONSUMER_DB")
		}
		consumerArgs := a.consumerArgs(loc)
		if all, err := a.locations(); err == nil && indexOf(all, loc.address) >= 0 {
			named := all[indexOf(all, loc.address)]
			loc = location{address: named.address, schema: cmp.Or(loc.schema, named.schema), prefix: cmp.Or(loc.prefix, named.prefix)}
		}
		r.published.AddedFrom = cmp.Or(r.published.AddedFrom, time.Now().Add(-time.Hour))
		r.published.AddedBefore = cmp.Or(r.published.AddedBefore, time.Now().Add(-time.Minute))
		if err := checkPeriod(r.published); err != nil {
			return err
		}
		consumer, err := a.openTables(ctx, loc)
		if err != nil {
			return otherTablesError{fmt.Errorf("the consumer's database: %w", err), consumerArgs}
		}
		defer consumer.close()
		report, err := r.compare(ctx, publisher, consumer)
		if err != nil {
			return err
		}
		return a.printReconciliation(report, consumerArgs)
	})
	return cmd
}

// consumerArgs returns the flags with which another command selects the consumer's tables.
func (a *app) consumerArgs(loc location) string {
	where := locationFlags{addresses: listFlag{loc.address}}
	prefix := ""
	if all, err := a.locations(); err == nil && indexOf(all, loc.address) >= 0 {
		where = locationFlags{addresses: a.where.addresses, schemas: a.where.schemas, prefixes: a.where.prefixes}
		where.service = onceFlag(loc.address)
		prefix = loc.address + "="
	}
	if loc.schema != "" {
		where.schemas = append(slices.Clip(where.schemas), prefix+loc.schema)
	}
	if loc.prefix != "" {
		where.prefixes = append(slices.Clip(where.prefixes), prefix+loc.prefix)
	}
	return where.args("")
}

func (a *app) printReconciliation(r reconciliation, consumerArgs string) error {
	var t table
	if len(r.Differences) > 0 {
		t.add("MESSAGE ID", "TOPIC", "PUBLISHED", "GROUP", "FINDING", "STATE", "LAST ERROR")
	}
	counts := map[differenceKind]int{}
	for _, d := range r.Differences {
		counts[d.Kind]++
		t.add(d.MessageID, d.Topic, formatTime(d.PublishedAt), d.Group, string(d.Kind), d.State, shorten(d.LastError))
	}
	if err := a.print(r, t); err != nil {
		return err
	}
	a.notef("Compared %s that the outbox holds from %s to %s: %d fully handled.", plural(r.Compared, "message"), formatTime(r.Since), formatTime(r.Until), r.Handled)
	advice := map[differenceKind]string{
		notSent:    a.withLocation("check the publisher's database with: gocap doctor", ""),
		notHandled: withArgs("check the consumer's database with: gocap doctor", consumerArgs),
		notReceived: fmt.Sprintf("they wait in the broker or were lost (assuming that inbox rows are kept for %s). ", r.Retention.Round(time.Second)) +
			withArgs("Run 'gocap doctor' to find a paused group. ", consumerArgs) +
			a.withLocation("To send one again: gocap replay --box published --for-group GROUP ID", ""),
		unknown: "they may have been handled and have expired from the inbox, so sending them again can repeat their effects.",
	}
	for _, kind := range slices.Sorted(maps.Keys(counts)) {
		a.note(fmt.Sprintf("%d %s: %s", counts[kind], kind, advice[kind]))
	}
	for _, topic := range slices.Sorted(maps.Keys(r.SkippedTopics)) {
		a.notef("Skipped %s of topic %s, for which no inbox is known; --topic compares them.", plural(r.SkippedTopics[topic], "message"), topic)
	}
	for _, group := range r.SkippedGroups {
		a.notef("Skipped group %s, which uses BrokerRetry and has no inbox.", group)
	}
	switch {
	case len(r.Differences) > 0:
		return exitf(ExitProblems, "found %s", plural(len(r.Differences), "difference"))
	case r.Compared == 0 && len(r.SkippedTopics) > 0:
		return exitf(ExitProblems, "none of the messages could be compared")
	}
	return nil
}

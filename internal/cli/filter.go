package cli

import (
	"cmp"
	"context"
	"errors"
	"iter"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/capbus/gocap/operator"
)

// addFilterFlags defines the flags that select messages. The values in f are the
// defaults; a Box of zero means both.
func (a *app) addFilterFlags(cmd *cobra.Command, f *operator.Filter) {
	flags := cmd.Flags()
	flags.Var((*boxFlag)(&f.Box), "box", "only published (the outbox) or received (the inbox) messages")
	flags.Var(&statesFlag{states: &f.States}, "state", "scheduled, delayed, retrying, failed or succeeded, separated by commas")
	flags.Var(&topicFlag{filter: f}, "topic", "topic, or its start followed by *")
	flags.Var((*onceFlag)(&f.TopicPrefix), "topic-prefix", "start of the topic")
	flags.Var((*onceFlag)(&f.Group), "group", "consumer group")
	flags.Var((*onceFlag)(&f.Subscriber), "subscriber", "name of the subscription")
	flags.Var((*onceFlag)(&f.MessageID), "message-id", "message id, as logged in msg_id")
	flags.Var((*onceFlag)(&f.Key), "key", "ordering key")
	flags.Var((*onceFlag)(&f.CorrelationID), "correlation-id", "correlation id")
	flags.Var((*onceFlag)(&f.Tenant), "tenant", "value of the tenant header")
	flags.Var((*onceFlag)(&f.TenantHeader), "tenant-header", "name of the tenant header (default that of the running service)")
	flags.Var((*onceFlag)(&f.ErrorText), "error", "part of the last error")
	flags.Var((*onceFlag)(&f.Cause), "cause", "cause, as printed by 'gocap failures'")
	flags.Var((*onceFlag)(&f.Version), "bus-version", "Options.Version of the bus")
	flags.Var((*timeFlag)(&f.AddedFrom), "since", "added at or after this time or age, such as 2026-03-01T14:30Z or 2h")
	flags.Var((*timeFlag)(&f.AddedBefore), "until", "added before this time or age")
	completeFlag(cmd, "box", choices("published", "received"))
	completeFlag(cmd, "state", choices("scheduled", "delayed", "retrying", "failed", "succeeded"))
	completeFlag(cmd, "group", a.completeGroups)
	cmd.ValidArgsFunction = cobra.NoFileCompletions
	cmd.PreRunE = func(*cobra.Command, []string) error {
		if f.TenantHeader != "" && f.Tenant == "" {
			return exitf(ExitUsage, "--tenant-header selects nothing without --tenant")
		}
		return checkPeriod(*f)
	}
}

// topicFlag reads a final * as the dashboard does.
type topicFlag struct {
	onceFlag

	filter *operator.Filter
}

func (f *topicFlag) Set(text string) error {
	if err := f.onceFlag.Set(text); err != nil {
		return err
	}
	switch prefix, isPattern := strings.CutSuffix(text, "*"); {
	case !isPattern:
		f.filter.Topic = text
	case prefix == "":
		return errors.New("give the start of a topic before the *")
	case f.filter.TopicPrefix != "":
		return errors.New("a pattern excludes --topic-prefix")
	default:
		f.filter.TopicPrefix = prefix
	}
	return nil
}

func checkPeriod(f operator.Filter) error {
	if !f.AddedBefore.IsZero() && !f.AddedFrom.Before(f.AddedBefore) {
		return exitf(ExitUsage, "--since (%s) must be before --until (%s)", formatTime(f.AddedFrom), formatTime(f.AddedBefore))
	}
	return nil
}

// noteNoMatch explains an empty result if a mistyped name or id may be the cause.
func (a *app) noteNoMatch(f operator.Filter, matches int) {
	if matches == 0 && cmp.Or(f.Topic, f.TopicPrefix, f.Group, f.Subscriber, f.MessageID, f.Key, f.CorrelationID, f.Tenant, f.Version) != "" {
		a.notef("No message matches. Names and ids must match exactly; 'gocap instances' lists the groups and topics in use.")
	}
}

// perBox returns a copy of f for each box that it can match.
func perBox(f operator.Filter) []operator.Filter {
	if f.Box != 0 {
		return []operator.Filter{f}
	}
	published, received := f, f
	published.Box = operator.Published
	received.Box = operator.Received
	if f.Group != "" || f.Subscriber != "" {
		return []operator.Filter{received}
	}
	return []operator.Filter{published, received}
}

func boxOf(m *operator.Message) operator.Box {
	if m.Box == operator.Published.String() {
		return operator.Published
	}
	return operator.Received
}

// messages yields all that match f, box after box, following the pages to the end.
func (db database) messages(ctx context.Context, f operator.Filter, first operator.Page) iter.Seq2[*operator.Message, error] {
	return func(yield func(*operator.Message, error) bool) {
		for _, f := range perBox(f) {
			for page, more := first, true; more; {
				listing, err := db.List(ctx, f, page)
				if err != nil {
					yield(nil, err)
					return
				}
				for _, m := range listing.Messages {
					if !yield(m, nil) {
						return
					}
				}
				page.After = listing.Next
				more = listing.Next != ""
			}
		}
	}
}

// find returns every row for a row id or message id. It continues where Find reaches
// its limit.
func (db database) find(ctx context.Context, id string) ([]*operator.Message, error) {
	found, err := db.Find(ctx, id)
	if err != nil {
		return nil, err
	}
	rows := found.Messages
	if found.Partial {
		for m, err := range db.messages(ctx, operator.Filter{Box: operator.Received, MessageID: id}, operator.Page{}) {
			if err != nil {
				return nil, err
			}
			if !slices.ContainsFunc(rows, func(seen *operator.Message) bool { return seen.ID == m.ID }) {
				rows = append(rows, m)
			}
		}
	}
	return rows, nil
}

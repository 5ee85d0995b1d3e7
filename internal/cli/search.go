package cli

import (
	"context"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/capbus/gocap/operator"
)

func (a *app) searchCommand() *cobra.Command {
	cmd := &cobra.Command{
		Use: "search TEXT", Short: "Find messages by id, key, trace id, body or error", Args: cobra.ExactArgs(1),
		Long: `Find messages by id, header value (such as a key), trace id, whole words of the body, or part of
the error. It also finds sagas, schedules, timers, topics, groups and instances by name; for a
tenant's timer, give the tenant, a space and the name. In a body, it ignores case,
JSON, URL and HTML escapes, and white space around JSON's punctuation.

Only ids have an index. For the rest, it scans from the newest message, and says how to continue.`,
		Example: "  gocap search 295\n  gocap search 'no such host'", ValidArgsFunction: cobra.NoFileCompletions,
	}
	var q operator.Search
	cmd.Flags().StringVar(&q.After, "after", "", "continue an earlier search with older messages")
	cmd.Flags().DurationVar(&q.Duration, "scan-time", time.Second, "how long to scan while few messages match")
	cmd.Flags().Var((*timeFlag)(&q.AddedFrom), "since", "scan messages added at or after this time or age, such as 2026-03-01T14:30Z or 2h")
	cmd.Flags().Var((*timeFlag)(&q.AddedBefore), "until", "scan messages added before this time or age")
	cmd.RunE = a.withServices(func(ctx context.Context, s *services, args []string) error {
		q.Text = args[0]
		// This leaves out the databases that have no tables, or a locked one.
		if _, err := readEach(ctx, s, func(ctx context.Context, db database) (operator.Listing, error) {
			return db.List(ctx, operator.Filter{Box: operator.Received}, operator.Page{Limit: 1})
		}); err != nil {
			return err
		}
		found, err := s.operators().Search(ctx, q)
		if err != nil {
			return err
		}
		s.failed = append(s.failed, found.Failed...)
		found.Failed = s.failed
		found.Messages = nonNil(found.Messages)
		if found.Encrypted > 0 { // also with JSON, from which a script may read only the messages
			defer a.notef("Encrypted bodies that were not searched: %d. They may contain the text; search by id, key or header instead.", found.Encrypted)
		}
		if a.json {
			return a.printJSON(found)
		}
		return a.printMatches(found)
	})
	return cmd
}

func (a *app) printMatches(found operator.Matches) error {
	for _, n := range found.Names {
		text := strings.TrimSpace(n.Name + " " + n.ID)
		if n.Service != "" {
			text += " in " + n.Service
		}
		a.linef("Found %s %s", n.Kind, text)
	}
	if found.Next != "" {
		defer a.notef("Older messages were not searched. To continue, add: --after %s", shellQuote(found.Next))
	}
	if !found.SearchedBackTo.IsZero() {
		defer a.notef("Searched back to %s. A longer --scan-time, or --until, reaches further.", formatTime(found.SearchedBackTo))
	}
	if len(found.Messages) == 0 && (found.Next != "" || len(found.Failed) > 0) {
		a.notef("No match so far, but the search is not finished.")
		return nil
	}
	if len(found.Messages) == 0 {
		a.notef("No message matches.")
		return nil
	}
	t := table{{"SERVICE", "MESSAGE ID", "BOX", "STATE", "TOPIC", "GROUP", "KEY", "ADDED", "FOUND IN", "EXCERPT", "FAILED AT", "LAST ERROR", "NOTE"}}
	for _, m := range found.Messages {
		t.add(m.Service, m.MessageID, m.Box, m.State.String(), m.Topic, m.Group, shorten(m.Key), formatTime(m.AddedAt), string(m.Field), m.Excerpt,
			formatTime(m.FailedAt), shorten(m.LastError), stateNote(m.Message))
	}
	return a.printTable(t.withoutEmpty("SERVICE", "KEY", "EXCERPT", "FAILED AT", "LAST ERROR", "NOTE"))
}

package cli

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/spf13/cobra"

	"github.com/capbus/gocap/operator"
)

func (a *app) flowCommand() *cobra.Command {
	return &cobra.Command{
		Use: "flow ID", Short: "Show what caused a message, who handled it, and what it caused", Args: cobra.ExactArgs(1),
		ValidArgsFunction: cobra.NoFileCompletions,
		RunE: a.withServices(func(ctx context.Context, s *services, args []string) error {
			parts, err := readEach(ctx, s, func(ctx context.Context, db database) ([]*operator.Message, error) { return db.find(ctx, args[0]) })
			if err != nil {
				return err
			}
			rows := slices.Concat(parts...)
			if len(rows) == 0 {
				return notFound(args[0])
			}
			flow, err := s.operators().Flow(ctx, rows[0].MessageID)
			if err != nil {
				return err
			}
			s.failed = append(s.failed, flow.Failed...)
			flow.Failed = s.failed
			if a.json {
				return a.printJSON(flow)
			}
			a.printStep(flow.Root, rows[0].MessageID, "")
			if flow.Partial {
				a.notef("The search reached a limit, so there may be more causes or effects.")
			}
			if flow.Removed {
				a.notef("An operator may have deleted or erased messages of this flow, so steps may be missing.")
			}
			return nil
		}),
	}
}

// printStep prints a message, below it the groups that get it, and below each what it published.
func (a *app) printStep(step *operator.Step, asked, indent string) {
	origin, mark := "not in any outbox here", ""
	if m := step.Published; m != nil {
		origin = strings.TrimSuffix("published by "+m.Service, " by ") + ", " + describeOutcome(m)
	}
	if step.MessageID == asked {
		mark = "  ← this message"
	}
	a.linef("%s%s %s: %s%s", indent, cmp.Or(step.Topic, "(unknown topic)"), step.MessageID, origin, mark)
	for _, d := range step.Deliveries {
		outcome := "not in the inbox"
		if d.Received != nil {
			outcome = describeOutcome(d.Received)
			if d.Received.Topic != step.Topic { // another framework has used the id twice
				outcome += ", with the topic " + d.Received.Topic
			}
		} else if d.BrokerRetry {
			outcome = "unknown, because the group has no inbox"
		}
		if d.Stopped {
			outcome += "; the group is not running"
		}
		if d.Paused {
			outcome += "; the group is paused " + describeGroupPause(d)
		}
		name := cmp.Or(d.Group, "(unknown group)")
		if d.Subscriber != "" {
			name += ", subscription " + d.Subscriber
			if len(d.Caused) > 0 {
				outcome += "; any subscription of this group may have published the following"
			}
		}
		a.linef("%s  → %s%s: %s", indent, strings.TrimPrefix(d.Service+"/", "/"), name, outcome)
		for _, effect := range d.Caused {
			a.printStep(effect, asked, indent+"      ")
		}
	}
}

func describeOutcome(m *operator.Message) string {
	text := m.State.String()
	if note := stateNote(m); note != "" {
		text += " (" + note + ")"
	}
	text += " " + formatTime(cmp.Or(m.FailedAt, m.SucceededAt, m.AddedAt))
	if m.State != operator.Succeeded && m.LastError != "" {
		text += ", " + shorten(m.LastError)
	}
	return text
}

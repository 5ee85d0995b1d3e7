package cli

import (
	"context"
	"fmt"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/capbus/gocap/operator"
)

func (a *app) keysCommand() *cobra.Command {
	return &cobra.Command{
		Use: "keys", Short: "List the ordering keys that have been blocked longest", Args: cobra.NoArgs,
		RunE: a.withDatabase(func(ctx context.Context, db database, _ []string) error {
			blocked, err := db.BlockedKeys(ctx)
			if err != nil {
				return err
			}
			if blocked.Partial {
				defer a.notef("Only a part of the backlog was examined, so keys may be missing.")
			}
			if len(blocked.Keys) > 0 && !a.json {
				defer a.notef("See a blocking message with 'gocap show ID', and all messages of a key with 'gocap list --key KEY --oldest'.")
			}
			if blocked.Total > len(blocked.Keys) && !a.json {
				defer a.notef("These are %d of %d blocked keys.", len(blocked.Keys), blocked.Total)
			}
			t := table{{"KEY", "GROUP", "SUBSCRIPTION", "WAITING", "BLOCKED BY", "ADDED", "WHY", "LAST ERROR", "ALSO BLOCKED IN"}}
			for _, k := range blocked.Keys {
				m := k.Blocker
				t.add(m.Key, groupOrOutbox(m), m.Subscriber, k.Waiting.String(), m.MessageID, formatTime(m.AddedAt), describeBlocker(k), shorten(m.LastError),
					describeOthers(k))
			}
			return a.print(blocked, t.withoutEmpty("ALSO BLOCKED IN"))
		}),
	}
}

func groupOrOutbox(m *operator.Message) string {
	if m.Box == operator.Published.String() {
		return "(outbox)"
	}
	return m.Group
}

func describeOthers(k operator.BlockedKey) string {
	names := make([]string, len(k.AlsoBlockedIn))
	for i, id := range k.AlsoBlockedIn {
		names[i] = id.Subscriber
		if id.Group != k.Blocker.Group {
			names[i] = describeSubscription(id)
		}
	}
	return strings.Join(names, ", ")
}

func describeBlocker(k operator.BlockedKey) string {
	until := formatTime(k.Blocker.DueAt)
	switch k.Reason {
	case operator.WaitHeld:
		return "held"
	case operator.WaitRunning:
		return "its handler is still running"
	case operator.WaitSubscriptionPaused:
		return "its subscription is paused " + describePause(k.Pause)
	case operator.WaitBreaker:
		return "the circuit breaker of its subscription is open"
	case operator.WaitDelay:
		return "planned wait until " + until
	default:
		return "next attempt at " + until
	}
}

// checkBlockedKeys leaves out the held keys, which are a finding of their group.
func (d doctor) checkBlockedKeys(ctx context.Context) (findings []finding, _ error) {
	blocked, err := d.db.BlockedKeys(ctx)
	for _, k := range blocked.Keys {
		m := k.Blocker
		f := finding{
			Status: severityInfo, Remedy: "See that message with: gocap show " + m.ID,
			Detail: fmt.Sprintf("key %s of %s has messages that wait behind its first one (%s): %s", shellQuote(m.Key), groupOrOutbox(m), describeBlocker(k), k.Waiting),
		}
		mayBePlanned := k.Reason == operator.WaitDelay || k.Reason == operator.WaitRunning || k.Reason == operator.WaitSubscriptionPaused
		if !mayBePlanned && time.Since(m.AddedAt) > d.stuckAfter {
			f = warning(f.Detail, f.Remedy)
		}
		if k.Reason != operator.WaitHeld {
			findings = append(findings, f)
		}
	}
	return findings, err
}

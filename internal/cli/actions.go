package cli

import (
	"github.com/spf13/cobra"

	"github.com/capbus/gocap/operator"
)

const overtakenUsage = "retry a message even if a later one with its key may have run, whose effect it can overwrite or repeat"

func isErased(m *operator.Message) bool { return m.Erased }

func (a *app) retryCommand() *cobra.Command {
	c := &change{
		verb: "retry", pastTense: "Retried", states: []operator.State{operator.Failed}, apply: (*operator.Operator).RetryMatching,
		skips: isErased,
	}
	cmd := a.changeCommand(c, "Give permanently failed messages all their attempts again", "--group billing --error timeout")
	cmd.Flags().BoolVar(&c.overtaken, "overtaken", false, overtakenUsage)
	return cmd
}

func (a *app) cancelCommand() *cobra.Command {
	return a.changeCommand(&change{
		verb: "cancel", pastTense: "Cancelled", states: []operator.State{operator.Delayed}, apply: (*operator.Operator).CancelMatching,
		filter:  operator.Filter{Box: operator.Published},
		warning: "Cancelled messages are deleted and never sent.",
	}, "Cancel delayed messages that are not yet due", "--topic reminder.due")
}

func (a *app) deleteCommand() *cobra.Command {
	return a.changeCommand(&change{
		verb: "delete", pastTense: "Deleted", states: []operator.State{operator.Failed, operator.Succeeded}, apply: (*operator.Operator).DeleteMatching,
		warning: "Deleted messages cannot be restored, and their duplicates are no longer detected.",
	}, "Delete failed messages or, with --state, succeeded ones", "--topic order.test --until 7d")
}

func (a *app) runNowCommand() *cobra.Command {
	return a.changeCommand(&change{
		command: "run-now", verb: "run", pastTense: "Made due", apply: (*operator.Operator).RunNowMatching,
		states:   []operator.State{operator.Retrying, operator.Delayed, operator.Scheduled},
		defaults: []operator.State{operator.Retrying},
	}, "Run retrying messages at once or, by id or with --state, delayed and snoozed ones", "--group billing")
}

func (a *app) giveUpCommand() *cobra.Command {
	return a.changeCommand(&change{
		command: "give-up", verb: "give up", pastTense: "Gave up", withdraws: true, apply: (*operator.Operator).GiveUpMatching,
		states:   []operator.State{operator.Retrying, operator.Failed, operator.Delayed, operator.Scheduled},
		defaults: []operator.State{operator.Retrying, operator.Failed},
		skips:    func(m *operator.Message) bool { return m.State == operator.Failed && !m.Held },
		warning:  "They fail permanently without a failure callback, and later messages of their keys go ahead.",
	}, "Fail retrying and held messages permanently or, by id or with --state, any unfinished ones", "--group billing --key order-17")
}

func (a *app) eraseCommand() *cobra.Command {
	states := []operator.State{operator.Scheduled, operator.Delayed, operator.Retrying, operator.Failed, operator.Succeeded}
	return a.changeCommand(&change{
		verb: "erase", pastTense: "Erased", states: states, defaults: states, everywhere: true, withdraws: true,
		apply:   (*operator.Operator).EraseMatching,
		warning: "Erased content cannot be restored, and unfinished messages are never sent or handled.",
	}, "Remove the content of messages; a message id selects the outbox and every group, in all databases", "--key customer-17")
}

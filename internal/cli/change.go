package cli

import (
	"bufio"
	"cmp"
	"context"
	"errors"
	"fmt"
	"reflect"
	"slices"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/capbus/gocap/operator"
)

// change is a command that changes the selected messages, with its flags.
type change struct {
	verb, pastTense string
	command         string // if it is not the verb
	noun            string // "message", or "saga" where only confirm and printChange are used
	// states are those that it accepts. The first is the default, unless defaults is set.
	states []operator.State
	// defaults are the states that a filter selects without --state. An id then selects any of states.
	defaults []operator.State
	// skips, if set, reports the rows in those states to which it does not apply.
	skips func(*operator.Message) bool
	// withdraws means that it ends unfinished messages, which lets the later ones of their keys start.
	withdraws bool
	// everywhere lets an id select rows in several databases.
	everywhere bool
	// warning describes what cannot be undone. Without one, a change by id is not confirmed.
	warning string
	apply   func(*operator.Operator, context.Context, operator.Filter, operator.Bulk) (operator.Result, error)

	filter           operator.Filter
	limit            int
	all, dryRun, yes bool
	overtaken        bool     // see operator.Bulk.ConfirmOvertaken
	services         []string // those of several databases that the plan changes
	lowerBound       bool     // the count has stopped at its limit, or the change at an error
}

func (a *app) changeCommand(c *change, summary, example string) *cobra.Command {
	c.command = cmp.Or(c.command, c.verb)
	cmd := &cobra.Command{
		Use: c.command + " [ID...]", Short: summary,
		Long:    summary + ".\n\nSelect them by message id or row id, by filters, or by both.\n" + c.warning,
		Example: fmt.Sprintf("  gocap %s %s --dry-run", c.command, example),
	}
	c.noun = "message"
	c.filter.States = c.states[:1]
	if c.defaults != nil {
		c.filter.States = c.defaults
	}
	a.addFilterFlags(cmd, &c.filter)
	flags := cmd.Flags()
	flags.Lookup("state").Usage = joinStates(c.states, " or ")
	flags.BoolVar(&c.all, "all", false, "select all messages in the state")
	flags.IntVar(&c.limit, "limit", 0, "change at most this many, the oldest of each box first")
	flags.BoolVar(&c.dryRun, "dry-run", false, "count the messages, and change nothing")
	flags.BoolVarP(&c.yes, "yes", "y", false, "do not ask for confirmation")
	cmd.Args = func(_ *cobra.Command, ids []string) error { return c.validate(ids) }
	run := a.withServices(func(ctx context.Context, s *services, ids []string) error { return a.runChange(ctx, s, c, ids) })
	cmd.RunE = func(cmd *cobra.Command, ids []string) error {
		if len(ids) == 0 { // a filter is never applied to several databases
			if _, err := a.oneLocation(); err != nil {
				return err
			}
		} else if c.defaults != nil && !flags.Changed("state") {
			c.filter.States = c.states
		}
		return run(cmd, ids)
	}
	return cmd
}

func (c *change) validate(ids []string) error {
	for _, state := range c.filter.States {
		if !slices.Contains(c.states, state) {
			return fmt.Errorf("%s applies to %s messages, not to %s ones", c.command, joinStates(c.states, " or "), state)
		}
	}
	unfiltered := reflect.DeepEqual(c.filter, operator.Filter{Box: c.filter.Box, States: c.filter.States})
	if unfiltered && len(ids) == 0 && !c.all {
		return fmt.Errorf("say what to %s: give ids, a filter such as --topic or --since, or --all", c.verb)
	}
	return nil
}

// changeResult adds up the operator's results, of which there is one for each filter.
type changeResult struct {
	DryRun     bool               `json:"dry_run"`
	Done       int                `json:"done"`
	Refused    int                `json:"refused"`
	AlreadyDue int                `json:"already_due,omitempty"`
	Changed    int                `json:"changed,omitempty"`
	Overtaken  int                `json:"overtaken,omitempty"`
	Refusals   []operator.Refusal `json:"refusals,omitempty"`
	Overridden int                `json:"overridden,omitempty"`
	Overrides  []operator.Refusal `json:"overrides,omitempty"`
	Departed   operator.Departed  `json:"departed,omitzero"`
	AuditError string             `json:"audit_error,omitempty"`
}

func (r *changeResult) add(part operator.Result) {
	r.Done += part.Done
	r.Refused += part.Refused
	r.AlreadyDue += part.AlreadyDue
	r.Changed += part.Changed
	r.Overtaken += part.Overtaken
	r.Refusals = append(r.Refusals, part.Refusals...)
	r.Overridden += part.Overridden
	r.Overrides = append(r.Overrides, part.Overrides...)
	r.Departed = r.Departed.Plus(part.Departed)
	r.AuditError = cmp.Or(r.AuditError, part.AuditError)
}

// step is a filter with the result of its dry run.
type step struct {
	db      database
	filter  operator.Filter
	planned operator.Result
}

func (a *app) runChange(ctx context.Context, all *services, c *change, ids []string) error {
	steps, planned, err := a.plan(ctx, all, c, ids)
	if err != nil {
		return err
	}
	if c.withdraws && len(ids) == 0 && c.filter.Box != operator.Published {
		defer a.notef("Messages that are still in the broker are not included. To stop those, see docs/operating.md#stopping-messages-that-were-sent-by-mistake")
	}
	if c.dryRun || planned.Done == 0 {
		defer a.noteNoMatch(c.filter, planned.Done+planned.Refused+planned.AlreadyDue)
		return a.printChange(c, planned)
	}
	if !c.yes && (len(ids) == 0 || c.warning != "") {
		for _, refusal := range planned.Refusals {
			if refusal.Overtaken {
				a.noteRefusal(refusal)
			}
		}
		a.noteOvertaken(planned.Overtaken)
		a.noteOverrides(planned)
		if err := a.confirm(ctx, c, planned.Done); err != nil {
			return err
		}
	}
	var total changeResult
	progress := a.progress(0, func(done int) string {
		return fmt.Sprintf("%s %d of %d…", c.pastTense, total.Done+done, planned.Done)
	})
	for _, s := range c.inOrderOfChange(steps) {
		result := s.planned
		if s.planned.Done > 0 {
			// Most and Through keep the change to what was confirmed, even if more match by now.
			confirmed := operator.Bulk{Most: s.planned.Done, Through: s.planned.Through, ConfirmReplay: true, ConfirmOvertaken: c.overtaken, Progress: progress}
			result, err = c.apply(s.db.Operator, ctx, s.filter, confirmed)
		}
		if err != nil {
			total.add(withPlannedRefusals(result, s.planned))
			break
		}
		result.AlreadyDue = max(result.AlreadyDue, s.planned.AlreadyDue) // Through has the refused messages, but not these
		total.add(result)
	}
	if err != nil && total.Done == 0 {
		return err
	}
	c.lowerBound = err != nil // the statement that has failed may have been committed
	return cmp.Or(err, a.printChange(c, total))
}

// inOrderOfChange withdraws the newest messages of each box first, as the operator does within a step. Otherwise those
// would start as soon as an earlier step has released their keys.
func (c *change) inOrderOfChange(steps []step) []step {
	for rest := steps; c.withdraws && len(rest) > 0; {
		end := 1
		for end < len(rest) && rest[end].db.Operator == rest[0].db.Operator && rest[end].filter.Box == rest[0].filter.Box {
			end++
		}
		slices.Reverse(rest[:end])
		rest = rest[end:]
	}
	return steps
}

// withPlannedRefusals adds the refusals of the dry run to a change that stopped before reaching them.
func withPlannedRefusals(result, planned operator.Result) operator.Result {
	others := func(r operator.Result) int { return r.Refused - r.Changed - r.Overtaken }
	mostOthers := max(others(result), others(planned))
	result.Changed = max(result.Changed, planned.Changed)
	result.Overtaken = max(result.Overtaken, planned.Overtaken)
	result.Refused = mostOthers + result.Changed + result.Overtaken
	for _, refusal := range planned.Refusals {
		listed := slices.ContainsFunc(result.Refusals, func(r operator.Refusal) bool { return r.ID == refusal.ID })
		if !listed && len(result.Refusals) < result.Refused {
			result.Refusals = append(result.Refusals, refusal)
		}
	}
	result.AlreadyDue = max(result.AlreadyDue, planned.AlreadyDue)
	return result
}

func (a *app) plan(ctx context.Context, all *services, c *change, ids []string) (steps []step, total changeResult, err error) {
	total.DryRun = c.dryRun
	if len(ids) == 0 {
		for _, f := range perBox(c.filter) {
			steps = append(steps, step{db: all.databases[0], filter: f})
		}
	} else if steps, err = c.stepsForIDs(ctx, all, ids); err != nil {
		return nil, total, err
	}
	progress := a.progress(time.Second, func(done int) string { return fmt.Sprintf("Counted %d…", total.Done+done) })
	for i := range steps {
		s := &steps[i]
		s.planned, err = c.apply(s.db.Operator, ctx, s.filter, operator.Bulk{DryRun: true, Most: max(0, c.limit-total.Done), ConfirmOvertaken: c.overtaken, Progress: progress})
		if err != nil {
			return nil, total, err
		}
		if name := s.db.Service(); name != "" && !slices.Contains(c.services, name) {
			c.services = append(c.services, name)
		}
		if began := s.planned.Resumes; !began.IsZero() {
			a.notef("This resumes the replay that began at %s, and leaves out the messages that have run since.", began.UTC().Format(time.RFC3339))
		}
		total.add(s.planned)
		if c.limit > 0 && total.Done >= c.limit {
			return steps[:i+1], total, nil
		}
	}
	return steps, total, nil
}

// progress prints a line after the delay, and then at most once a second.
func (a *app) progress(delay time.Duration, line func(done int) string) operator.ProgressFunc {
	next := time.Now().Add(delay)
	return func(soFar operator.Result) {
		if soFar.Done > 0 && !time.Now().Before(next) {
			a.notef("%s", line(soFar.Done))
			next = time.Now().Add(time.Second)
		}
	}
}

func (c *change) describe(count int) string {
	text := plural(count, strings.TrimSpace(c.stateNames()+" "+c.noun))
	if c.defaults != nil && len(c.filter.States) == len(c.states) {
		text = plural(count, c.noun)
	}
	if c.lowerBound {
		text = "at least " + text
	}
	if len(c.services) > 0 {
		text += " in " + strings.Join(c.services, ", ")
	}
	return text
}

func (c *change) stateNames() string {
	names := joinStates(c.filter.States, " or ")
	if c.command == "give-up" { // it passes over the other failed ones
		return strings.Replace(names, "failed", "held", 1)
	}
	return names
}

func (a *app) confirm(ctx context.Context, c *change, count int) error {
	a.notef("%s", strings.TrimSpace(fmt.Sprintf("This will %s %s. %s", c.verb, c.describe(count), c.warning)))
	if !a.env.Interactive {
		return exitf(ExitNotConfirmed, "nothing was changed: there is no terminal to confirm on; pass --yes")
	}
	_, _ = fmt.Fprint(a.env.Stderr, "Continue? [y/N] ")
	answers := make(chan string, 1)
	go func() { // a read cannot be cancelled; after Ctrl-C it ends with the process
		line, _ := bufio.NewReader(a.env.Stdin).ReadString('\n')
		answers <- strings.ToLower(strings.TrimSpace(line))
	}()
	select {
	case answer := <-answers:
		if answer == "y" || answer == "yes" {
			return nil
		}
	case <-ctx.Done():
	}
	return exitf(ExitNotConfirmed, "nothing was changed")
}

func (a *app) printChange(c *change, r changeResult) error {
	switch {
	case a.json:
		if err := a.printJSON(r); err != nil {
			return err
		}
	case r.DryRun:
		a.linef("Would %s %s.", c.verb, c.describe(r.Done))
	default:
		a.linef("%s %s.", c.pastTense, c.describe(r.Done))
	}
	a.warnOfAuditError(r.AuditError)
	for _, refusal := range r.Refusals {
		a.noteRefusal(refusal)
	}
	if r.AlreadyDue > 0 {
		a.notef("Already due, running or waiting behind an earlier message of the key: %s.", plural(r.AlreadyDue, c.noun))
	}
	if r.Changed > 0 {
		a.notef("Changed since the count, and left alone: %s. To count again, repeat the command.", plural(r.Changed, c.noun))
	}
	a.noteDeparted(r.Departed)
	a.noteOvertaken(r.Overtaken)
	a.noteOverrides(r)
	if r.Refused > 0 {
		return exitf(ExitProblems, "refused %s", plural(r.Refused, c.noun))
	}
	return nil
}

func (a *app) noteRefusal(r operator.Refusal) {
	if r.LaterID != "" {
		r.Why += " (message " + r.LaterMessageID + ")"
	}
	a.notef("%s: %s", r.ID, r.Why)
	if errors.Is(r.Err, operator.ErrNotFinal) {
		a.notef("To give it up, run: gocap give-up %s", r.ID)
	}
}

func (a *app) noteOvertaken(count int) {
	if count > 0 {
		a.notef("Left out, because a later message of the key has run, or may have: %s. If overwriting its effect does no harm, pass --overtaken.", plural(count, "message"))
	}
}

// noteOverrides lists the messages that run out of order.
func (a *app) noteOverrides(r changeResult) {
	if r.Overridden == 0 {
		return
	}
	a.notef("Included out of order, because of --overtaken: %s.", plural(r.Overridden, "message"))
	for _, override := range r.Overrides {
		override.Why = strings.TrimPrefix(override.Why, operator.ErrOvertaken.Error()+": ")
		a.noteRefusal(override)
	}
	if more := r.Overridden - len(r.Overrides); more > 0 {
		a.notef("%d more are not listed.", more)
	}
}

func (a *app) noteDeparted(d operator.Departed) {
	var parts []string
	add := func(count int, what string) {
		if count > 0 {
			parts = append(parts, fmt.Sprintf("%d %s", count, what))
		}
	}
	add(d.Succeeded, "succeeded")
	add(d.Failed, "failed permanently")
	add(d.Unfinished, "unfinished")
	add(d.Deleted, "deleted")
	add(d.Unknown, "not looked up")
	if len(parts) > 0 {
		a.notef("Counted, but no longer matching: %s.", strings.Join(parts, ", "))
	}
}

func (a *app) warnOfAuditError(text string) {
	if text != "" {
		a.notef("Warning: the change is missing from the audit log: %s", text)
	}
}

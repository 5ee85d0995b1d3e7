package cli

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"

	"github.com/capbus/gocap/operator"
)

// timeFlag is a point in time, given directly or as an age.
type timeFlag time.Time

func (*timeFlag) Type() string     { return "time" }
func (f *timeFlag) String() string { return formatTime(time.Time(*f)) }

func (f *timeFlag) Set(text string) error {
	t, err := parseTime(text, time.Now())
	*f = timeFlag(t)
	return err
}

// parseTime refuses a time of day without a zone, which would select different messages
// on different machines.
func parseTime(text string, now time.Time) (time.Time, error) {
	if number, ok := strings.CutSuffix(text, "d"); ok {
		if days, err := strconv.ParseUint(number, 10, 16); err == nil {
			return now.Add(-time.Duration(days) * 24 * time.Hour), nil
		}
	}
	if age, err := time.ParseDuration(text); err == nil && age >= 0 {
		return now.Add(-age), nil
	}
	for _, layout := range []string{time.RFC3339, "2006-01-02T15:04Z07:00", time.DateOnly} {
		if t, err := time.Parse(layout, text); err == nil && !t.IsZero() {
			return t, nil
		}
	}
	return time.Time{}, errors.New("give an age (90m, 2d), a UTC date (2026-03-01) or a time with its zone (2026-03-01T14:30Z)")
}

type boxFlag operator.Box

func (*boxFlag) Type() string { return "box" }

func (f *boxFlag) String() string {
	if *f == 0 {
		return ""
	}
	return operator.Box(*f).String()
}

func (f *boxFlag) Set(text string) error {
	switch text {
	case "published", "outbox":
		*f = boxFlag(operator.Published)
	case "received", "inbox":
		*f = boxFlag(operator.Received)
	default:
		return errors.New("give published or received")
	}
	return nil
}

// statesFlag is a comma-separated list. The first use replaces the default.
type statesFlag struct {
	states *[]operator.State
	given  bool
}

func (*statesFlag) Type() string     { return "states" }
func (f *statesFlag) String() string { return joinStates(*f.states, ",") }

func (f *statesFlag) Set(text string) error {
	if !f.given {
		*f.states = nil
		f.given = true
	}
	for name := range strings.SplitSeq(text, ",") {
		var state operator.State
		if err := state.UnmarshalText([]byte(strings.TrimSpace(name))); err != nil {
			return err
		}
		*f.states = append(*f.states, state)
	}
	return nil
}

func joinStates(states []operator.State, separator string) string {
	names := make([]string, len(states))
	for i, state := range states {
		names[i] = state.String()
	}
	return strings.Join(names, separator)
}

// onceFlag is a text that may be given once. Otherwise "--group a --group b" would
// silently select only b.
type onceFlag string

func (*onceFlag) Type() string     { return "string" }
func (f *onceFlag) String() string { return string(*f) }

func (f *onceFlag) Set(text string) error {
	if *f != "" {
		return errors.New("the flag can be given only once")
	}
	*f = onceFlag(text)
	return nil
}

// listFlag is a text that may be repeated.
type listFlag []string

func (*listFlag) Type() string { return "string" }

// String is empty if one of the texts is, for app.run to reject.
func (f *listFlag) String() string {
	if slices.Contains(*f, "") {
		return ""
	}
	return strings.Join(*f, " ")
}

func (f *listFlag) Set(text string) error {
	*f = append(*f, text)
	return nil
}

func completeFlag(cmd *cobra.Command, flag string, complete cobra.CompletionFunc) {
	if err := cmd.RegisterFlagCompletionFunc(flag, complete); err != nil {
		panic(err) // the flag is not defined
	}
}

func choices(values ...string) cobra.CompletionFunc {
	return cobra.FixedCompletions(values, cobra.ShellCompDirectiveNoFileComp)
}

// completeGroups offers only names without special characters, because shells expand
// the candidates.
func (a *app) completeGroups(cmd *cobra.Command, _ []string, _ string) (names []string, _ cobra.ShellCompDirective) {
	ctx, cancel := context.WithTimeout(cmd.Context(), 10*time.Second)
	defer cancel()
	loc, err := a.oneLocation()
	if err != nil {
		return nil, cobra.ShellCompDirectiveError
	}
	db, err := a.connect(ctx, loc)
	if err != nil {
		return nil, cobra.ShellCompDirectiveError
	}
	defer db.close()
	stats, err := db.Stats(ctx)
	if err != nil {
		return nil, cobra.ShellCompDirectiveError
	}
	for _, g := range stats.Groups {
		if shellQuote(g.Name) == g.Name {
			names = append(names, g.Name)
		}
	}
	return names, cobra.ShellCompDirectiveNoFileComp
}

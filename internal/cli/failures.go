package cli

import (
	"context"
	"maps"
	"reflect"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/spf13/cobra"

	"github.com/capbus/gocap/operator"
)

func (a *app) failuresCommand() *cobra.Command {
	f := operator.Filter{States: []operator.State{operator.Failed}}
	cmd := &cobra.Command{Use: "failures", Short: "Group failed messages by topic, subscription and cause", Args: cobra.NoArgs}
	a.addFilterFlags(cmd, &f)
	cmd.RunE = a.withServices(func(ctx context.Context, s *services, _ []string) error {
		progress := a.scanProgress()
		parts, err := readEach(ctx, s, func(ctx context.Context, db database) (serviceFailures, error) { return db.failures(ctx, f, progress) })
		if err != nil {
			return err
		}
		all := struct {
			operator.Failures

			Parked   []parkedCount           `json:"parked,omitempty"`
			Retrying operator.Amount         `json:"retrying,omitzero"`
			Failed   []operator.ServiceError `json:"failed,omitempty"`
		}{Groups: []*operator.FailureGroup{}, Failed: s.failed}
		for _, part := range parts {
			all.Add(part.Failures)
			all.Parked = append(all.Parked, part.parked...)
			all.Retrying = all.Retrying.Plus(part.retrying)
		}
		if all.Retrying.Count > 0 {
			defer a.notef("Messages that are being retried after an error, and are not listed: %s. To see their causes, add --state retrying.", all.Retrying)
		}
		defer a.noteNoMatch(f, len(all.Groups)+len(all.Parked)+all.Retrying.Count)
		t := table{{"SERVICE", "COUNT", "BOX", "TOPIC", "GROUP", "OLDEST", "EXAMPLE", "CAUSE", "LAST FAILED", "SUBSCRIPTION"}}
		for _, g := range all.Groups {
			t.add(g.Newest.Service, operator.Amount{Count: g.Count, More: g.More}.String(), g.Newest.Box, g.Topic, g.Group, formatTime(g.Oldest), g.Newest.MessageID, g.Cause,
				formatTime(g.LastFailed), describeFailedIn(g))
		}
		if all.Rest.Count > 0 {
			t.add("", strconv.Itoa(all.Rest.Count), "", "", "", formatTime(all.Rest.Oldest), "", "(other causes; narrow the filter to see them)", "", "")
		}
		for _, p := range all.Parked {
			t.add(p.Service, strconv.Itoa(p.Count), "", "", p.Group, "", "", "(parked in the broker; see the service's own dashboard)", "", "")
		}
		return a.print(all, t.withoutEmpty("SERVICE", "LAST FAILED", "SUBSCRIPTION"))
	})
	return cmd
}

func describeFailedIn(g *operator.FailureGroup) string {
	if g.Newest.SubscriptionGone {
		return strings.TrimSpace(g.Subscriber + " (removed)")
	}
	return g.Subscriber
}

type serviceFailures struct {
	operator.Failures

	parked   []parkedCount
	retrying operator.Amount // if the filter leaves those out
}

type parkedCount struct {
	Service string `json:"service,omitempty"`
	Group   string `json:"group"`
	Count   int    `json:"count"`
}

// failures reads both boxes to the end. Of parked messages only the group is known, so other filters exclude them.
func (db database) failures(ctx context.Context, f operator.Filter, found func(messages int)) (all serviceFailures, err error) {
	for _, f := range perBox(f) {
		for more := true; more; more = all.Partial {
			page, err := db.FailuresAfter(ctx, f, all.Next)
			if err != nil {
				return all, err
			}
			all.Add(page)
			found(page.Total())
		}
	}
	if slices.Equal(f.States, []operator.State{operator.Failed}) {
		if all.retrying, err = db.countRetrying(ctx, f); err != nil {
			return all, err
		}
	}
	if f.Box == operator.Published || !slices.Contains(f.States, operator.Failed) || !reflect.DeepEqual(f, operator.Filter{Box: f.Box, States: f.States, Group: f.Group}) {
		return all, nil
	}
	counts, err := db.ParkedCounts(ctx)
	for _, group := range slices.Sorted(maps.Keys(counts)) {
		if f.Group == "" || f.Group == group {
			all.parked = append(all.parked, parkedCount{db.Service(), group, counts[group]})
		}
	}
	return all, err
}

// countRetrying examines only the newest failures of each box, so that a large number cannot delay the command.
func (db database) countRetrying(ctx context.Context, f operator.Filter) (sum operator.Amount, err error) {
	f.States = []operator.State{operator.Retrying}
	for _, f := range perBox(f) {
		found, err := db.Failures(ctx, f)
		if err != nil {
			return operator.Amount{}, err
		}
		sum = sum.Plus(operator.Amount{Count: found.Total(), More: found.Partial})
	}
	return sum, nil
}

// scanProgress returns a function that counts examined messages, and shows their number on a terminal
// once a second. The function is safe for concurrent use.
func (a *app) scanProgress() func(messages int) {
	var mu sync.Mutex
	var total int
	shown := time.Now()
	return func(messages int) {
		mu.Lock()
		defer mu.Unlock()
		total += messages
		if a.env.ShowProgress && time.Since(shown) >= time.Second {
			a.notef("Found %d so far…", total)
			shown = time.Now()
		}
	}
}

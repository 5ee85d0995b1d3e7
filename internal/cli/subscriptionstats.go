package cli

import (
	"cmp"
	"strings"
	"time"

	"github.com/capbus/gocap/operator"
)

func subscriptionsTable(all []serviceStats) table {
	t := table{{
		"SERVICE", "GROUP", "SUBSCRIPTION", "BACKLOG", "FAILED", "ARRIVED/MIN", "HANDLED/MIN", "FAILED ATTEMPTS/MIN", "MEAN DURATION", "TIME TO DRAIN", "PAUSED",
		"WORKERS", "NEXT RETRY", "OVERDUE", "LONGEST CALL", "WAITS FOR",
	}}
	for _, stats := range all {
		for _, s := range stats.Subscriptions {
			var mean string
			if s.Recent.Calls > 0 {
				mean = s.Recent.MeanDuration.Round(100 * time.Microsecond).String()
			}
			drain := formatDuration(s.DrainTime)
			if s.Growing {
				drain = "growing"
			}
			t.add(stats.Service, s.Group, cmp.Or(s.Subscriber, "(none)"), s.Backlog.String(), s.Failed.String(),
				s.FormatRate(s.Recent.Arrived), s.FormatRate(s.Recent.Succeeded), s.FormatRate(s.Recent.FailedAttempts), mean, drain, describePause(s.Pause),
				describeWorkers(s.Workers), formatTime(s.NextRetry), formatDuration(s.Overdue.Truncate(time.Second)), formatDuration(s.LongestCallTime.Truncate(time.Second)),
				describeHalts(s.WaitsFor))
		}
	}
	return t.withoutEmpty("SERVICE", "PAUSED", "NEXT RETRY", "OVERDUE", "LONGEST CALL", "WAITS FOR")
}

func describeHalts(reasons []operator.WaitReason) string {
	texts := make([]string, len(reasons))
	for i, r := range reasons {
		texts[i] = "the open breaker of " + r.Blocker.Subscriber
		if r.Kind == operator.WaitSiblingPaused {
			texts[i] = "the pause of " + r.Blocker.Subscriber
		}
	}
	return strings.Join(texts, ", ")
}

package dashboard

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"github.com/capbus/gocap/operator"
)

// chart is a bar chart of two series: sent and handled messages, or failed attempts and
// permanent failures. Each sample is one unit wide, and Max is the height.
type chart struct {
	Live, Failures bool
	Bars           []bar // only samples that are not zero
	Width          int
	Max            int64
	TotalA, TotalB int64
	Step           time.Duration
}

type bar struct {
	X     int
	Start time.Time
	A, B  int64
}

func newChart(samples []operator.Sample, live, failures bool) chart {
	c := chart{Live: live, Failures: failures, Width: len(samples), Step: samples[1].Start.Sub(samples[0].Start)}
	for i, s := range samples {
		b := bar{X: i, Start: s.Start, A: s.Sent, B: s.Handled}
		if failures {
			b.A = s.Retried
			b.B = s.Failed
		}
		if b.A+b.B > 0 {
			c.Bars = append(c.Bars, b)
			c.Max = max(c.Max, b.A, b.B)
			c.TotalA += b.A
			c.TotalB += b.B
		}
	}
	c.Max = max(c.Max, 1)
	return c
}

// addSamples adds the samples of another service to sum, which it may modify.
func addSamples(sum, more []operator.Sample) []operator.Sample {
	if sum == nil {
		return more
	}
	for _, s := range more {
		if i, found := slices.BinarySearchFunc(sum, s.Start, func(have operator.Sample, start time.Time) int { return have.Start.Compare(start) }); found {
			t := &sum[i]
			t.Sent += s.Sent
			t.Handled += s.Handled
			t.Retried += s.Retried
			t.Failed += s.Failed
			t.Expired += s.Expired
		}
	}
	return sum
}

// SuccessChart is the path of a small chart of the last hour.
func (r *subscriptionRow) SuccessChart() string {
	return minuteBars(r.Minutes, func(a operator.Activity) int64 { return a.Succeeded })
}

// FailureChart is SuccessChart for failed attempts.
func (r *subscriptionRow) FailureChart() string {
	return minuteBars(r.Minutes, func(a operator.Activity) int64 { return a.FailedAttempts })
}

// DurationChart is SuccessChart for the mean duration.
func (r *subscriptionRow) DurationChart() string {
	return minuteBars(r.Minutes, func(a operator.Activity) int64 { return int64(a.MeanDuration) })
}

// minuteBars returns an SVG path with a bar one unit wide for each minute. The highest has 20 units.
func minuteBars(minutes []operator.Activity, value func(operator.Activity) int64) string {
	const height = 20
	var peak int64
	for _, a := range minutes {
		peak = max(peak, value(a))
	}
	var path strings.Builder
	for x, a := range minutes {
		if v := value(a); v > 0 {
			fmt.Fprintf(&path, "M%d %dv-%dh1V%[2]dz", x, height, max(1, v*height/peak))
		}
	}
	return path.String()
}

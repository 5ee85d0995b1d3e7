package metadata

import (
	"context"
	"encoding/json"
	"maps"
	"strings"
	"time"

	"github.com/capbus/gocap/storage"
)

const (
	ratesKind = "subscriptions-1m"
	// RatesStep is the resolution of the history by subscription.
	RatesStep = time.Minute
	// RatesLength is how long that history is kept.
	RatesLength = 75 * time.Minute
)

// Work is what a subscription has done. It is a stored format, with short names because pages read many entries.
type Work struct {
	Arrived        int64         `json:"a,omitempty"`
	Succeeded      int64         `json:"s,omitempty"`
	Failed         int64         `json:"f,omitempty"` // permanently
	FailedAttempts int64         `json:"e,omitempty"`
	Calls          int64         `json:"c,omitempty"`
	CallTime       time.Duration `json:"t,omitempty"`
}

// Plus returns the sum of w and x.
func (w Work) Plus(x Work) Work {
	return Work{w.Arrived + x.Arrived, w.Succeeded + x.Succeeded, w.Failed + x.Failed, w.FailedAttempts + x.FailedAttempts, w.Calls + x.Calls, w.CallTime + x.CallTime}
}

// Workload holds the work of the active subscriptions, by group and subscriber.
type Workload map[string]map[string]Work

// Add adds to the work of a subscription.
func (l Workload) Add(group, subscriber string, w Work) {
	if w == (Work{}) {
		return
	}
	if l[group] == nil {
		l[group] = map[string]Work{}
	}
	l[group][subscriber] = l[group][subscriber].Plus(w)
}

// Rates maps the start of each step, in Unix seconds, to its work.
type Rates map[int64]Workload

// Add adds work to the step of a time.
func (r Rates) Add(at time.Time, l Workload) {
	start := at.Truncate(RatesStep).Unix()
	for group, subscribers := range l {
		if r[start] == nil {
			r[start] = Workload{}
		}
		for subscriber, w := range subscribers {
			r[start].Add(group, subscriber, w)
		}
	}
}

// Flush stores and removes an instance's steps that have ended by the given time. Each has its own entry, so
// repeating a write counts nothing twice.
func (r Rates) Flush(ctx context.Context, store storage.Storage, instance string, ended time.Time) error {
	maps.DeleteFunc(r, func(start int64, _ Workload) bool { return ended.Sub(time.Unix(start, 0)) > RatesLength })
	for start, l := range r {
		if ended.Sub(time.Unix(start, 0)) < RatesStep {
			continue
		}
		if err := Open[Rates](store, ratesKind).Put(ctx, stepName(start, instance), Rates{start: l}, RatesLength); err != nil {
			return err
		}
		delete(r, start)
	}
	return nil
}

// ReadRates sums the steps of all instances. Beyond MaxEntries, the oldest are missing.
func ReadRates(ctx context.Context, store storage.Storage) (Rates, error) {
	entries, err := Open[Rates](store, ratesKind).All(ctx)
	sum := Rates{}
	for _, steps := range entries {
		for start, l := range steps {
			sum.Add(time.Unix(start, 0), l)
		}
	}
	return sum, err
}

// MissingSteps returns the starts of the recent steps in which an instance has handled messages, and for which it
// has stored no rates. A crash loses the current step, but only seconds of Live. The current step is always missing.
func MissingSteps(ctx context.Context, store storage.Storage) (map[int64]bool, error) {
	rates, err := store.Entries(ctx, storage.EntryQuery{Kind: ratesKind, Limit: MaxEntries})
	if err != nil {
		return nil, err
	}
	stored := map[string]bool{}
	for _, e := range rates {
		stored[e.Name] = true
	}
	live, err := store.Entries(ctx, storage.EntryQuery{Kind: Live().kind, Limit: MaxEntries})
	missing := map[int64]bool{}
	for _, e := range live {
		var steps Steps
		_ = json.Unmarshal(e.Value, &steps) // Series.Read reports a damaged entry
		_, instance, _ := strings.Cut(e.Name, " ")
		for at, c := range steps {
			start := time.Unix(at, 0).Truncate(RatesStep).Unix()
			if c.Handled > 0 && !stored[stepName(start, instance)] {
				missing[start] = true
			}
		}
	}
	return missing, err
}

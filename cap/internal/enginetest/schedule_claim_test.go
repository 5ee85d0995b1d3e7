package enginetest

import (
	"context"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/internal/testrig"
	"github.com/capbus/gocap/internal/testkit/faultstore"
)

const scheduleRefusal = "schedule job belongs to the service billing"

// hourlyOf returns the options of a service with the schedule "job".
func hourlyOf(service, payload string) cap.Options {
	opts := every(time.Hour, payload)
	opts.DefaultGroupName = service
	return opts
}

func TestSecondServiceWithAScheduleNameIsRefused(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		billing := testrig.Running(t, hourlyOf("billing", "b"))
		shipping := billing.Again(t, hourlyOf("shipping", "s"), on("a"))
		wantRefusal(t, shipping, scheduleRefusal)
		testrig.Elapse(time.Hour)
		wantOccurrences(t, billing, "0:00b")

		testrig.MustDo(t, billing.Stop(t.Context()))
		testrig.Elapse(24 * time.Hour)
		wantRefusal(t, shipping, scheduleRefusal) // billing may return
	})
}

func TestOneOfTwoServicesThatStartAtOnceGetsAScheduleName(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r, opts := testrig.New(t, cap.Options{}), hourlyOf("shipping", "s")
		var overtaken atomic.Bool
		opts.Storage = faultstore.Wrap(r.Store, faultstore.Hooks{Before: func(_ context.Context, c faultstore.Call) error {
			if c.Method == "DeleteEntry" && !overtaken.Swap(true) { // Start has checked the name, but not yet taken it
				r.Again(t, hourlyOf("billing", "b")).Started(t) //nolint:contextcheck // another process
			}
			return nil
		}})
		if err := r.Again(t, opts).Start(t.Context()); err == nil || !strings.Contains(err.Error(), scheduleRefusal) {
			t.Fatalf("Start returned %v", err)
		}
		testrig.Elapse(time.Hour)
		wantOccurrences(t, r, "0:00b")
	})
}

func TestOneServiceKeepsItsScheduleName(t *testing.T) {
	t.Parallel()
	inVersion2 := func(opts cap.Options, also ...string) cap.Options {
		opts.Version = "v2"
		opts.AlsoVersions = also
		return opts
	}
	withTopicPrefix := hourlyOf("shipping", "s")
	withTopicPrefix.TopicNamePrefix = "shipping"
	for name, starts := range map[string][]cap.Options{
		"a change and its rollback":        {hourlyOf("billing", "1"), hourlyOf("billing", "2"), hourlyOf("billing", "1")},
		"roles with their own groups":      {hourlyOf("web", "1"), hourlyOf("worker", "1"), hourlyOf("worker", "2"), hourlyOf("web", "3"), hourlyOf("worker", "1")},
		"a new role with the old release":  {hourlyOf("web", "1"), hourlyOf("web", "2"), hourlyOf("worker", "1")},
		"moved unchanged, then changed":    {hourlyOf("billing", "1"), hourlyOf("invoices", "1"), hourlyOf("invoices", "2")},
		"a new version":                    {hourlyOf("billing", "1"), inVersion2(hourlyOf("billing", "2"), "v1"), hourlyOf("billing", "1")},
		"a service in another version":     {hourlyOf("billing", "b"), inVersion2(hourlyOf("shipping", "s"))},
		"a service with a prefix of names": {hourlyOf("billing", "b"), withTopicPrefix},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			synctest.Test(t, func(t *testing.T) {
				r := testrig.New(t, cap.Options{})
				for _, opts := range starts {
					r.Again(t, opts).Started(t)
				}
			})
		})
	}
}

func TestExpiredScheduleFreesItsName(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		billing := testrig.Running(t, hourlyOf("billing", "b"))
		testrig.MustDo(t, billing.Stop(t.Context()))
		testrig.Elapse(31 * 24 * time.Hour)
		_, err := billing.Store.PurgeSchedules(t.Context(), 1)
		testrig.MustDo(t, err)
		billing.Again(t, hourlyOf("shipping", "s")).Started(t)
		wantRefusal(t, billing, "belongs to the service shipping")
	})
}

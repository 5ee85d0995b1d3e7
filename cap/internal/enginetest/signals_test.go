package enginetest

import (
	"context"
	"errors"
	"log/slog"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/internal/testrig"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport"
)

func TestLastingExpiryIsReported(t *testing.T) {
	t.Parallel()
	withAndWithoutOrder(t, func(t *testing.T, opts []subscribe.Option) {
		t.Helper()
		r := testrig.Running(t, cap.Options{}, subscribe.To("t", testrig.NewJournal().Handler, opts...))
		publish := func(n int, late, interval time.Duration) {
			for range n {
				testrig.MustDo(t, r.Publish(t.Context(), cap.NoTx, "t", "", cap.WithDueAt(time.Now().Add(-late)), cap.WithLifetime(time.Minute)))
				testrig.Elapse(interval)
			}
		}
		want := func(when string, reported bool) {
			h := r.Health(t.Context())
			if testrig.AnyHas(h.Notes, "keep expiring") != reported || testrig.AnyHas(descriptionOf(t, r).Notes, "keep expiring") != reported || (h.Groups[0].Expiring == 1) != reported {
				t.Errorf("%s, the notes are %q, and Expiring is %d", when, h.Notes, h.Groups[0].Expiring)
			}
		}
		for range 2 {
			publish(4, time.Hour, time.Minute)
			want("between successes", false)
			publish(1, 0, time.Second)
		}
		publish(7, time.Hour, time.Minute)
		want("without a success", true)
		publish(1, 0, 3*time.Minute)
		want("after a success", false)
	})
}

func TestAReplayLeavesMessagesPastTheirLifetime(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		j := testrig.NewJournal()
		r := testrig.Running(t, cap.Options{}, subscribe.To("t", j.Handler))
		op, err := r.Operator()
		testrig.MustDo(t, err)
		testrig.MustDo(t, r.Publish(t.Context(), cap.NoTx, "t", "short", cap.WithLifetime(time.Minute)))
		testrig.Elapse(time.Minute)
		if result, err := op.Requeue(t.Context(), operator.Received, r.Row(t, storage.Inbox).ID.String()); err != nil || !errors.Is(result.Err(), operator.ErrExpired) {
			t.Errorf("Requeue returns %+v, %v", result, err)
		}
		testrig.MustDo(t, r.Publish(t.Context(), cap.NoTx, "t", "long", cap.WithLifetime(time.Hour)))
		for _, box := range []operator.Box{operator.Received, operator.Published} {
			for _, dry := range []bool{true, false} {
				testrig.Elapse(5 * time.Second)
				result, err := op.Replay(t.Context(), operator.Filter{Box: box}, operator.Bulk{DryRun: dry, ConfirmReplay: true, Most: 1})
				if err != nil || result.Done != 1 || result.Replayed != 1 || !errors.Is(result.Err(), operator.ErrExpired) {
					t.Errorf("the replay of %s messages returns %+v, %v", box, result, err)
				}
			}
		}
		j.Want(t, "short", "long", "long")
		if states := inboxStates(r, "t", "t"); states[expiredState] != 0 {
			t.Errorf("the rows are %v", states)
		}
	})
}

func TestAWaitWithoutASpareWorkerIsReported(t *testing.T) {
	t.Parallel()
	withAndWithoutOrder(t, func(t *testing.T, opts []subscribe.Option) {
		t.Helper()
		r := testrig.Running(t, cap.Options{Concurrency: 2}, subscribe.To("job", takes(t, 4*time.Minute)), subscribe.To("order", testrig.NewJournal().Handler, opts...))
		wantAfter := func(wait time.Duration, reported bool) {
			testrig.Elapse(wait)
			if notes := r.Health(t.Context()).Notes; testrig.AnyHas(notes, "no spare worker") != reported {
				t.Errorf("after %s more, the notes are %q", wait, notes)
			}
		}
		publishEach(t, r, "job", testrig.Names("job", 6))
		wantAfter(time.Minute, false)
		publishEach(t, r, "order", testrig.Names("order", 1))
		wantAfter(20*time.Second, true)
		wantAfter(6*time.Minute, false)
	})
}

func TestTheLastInstanceWarnsOfItsInbox(t *testing.T) {
	t.Parallel()
	for _, failure := range []error{nil, errors.New("later")} {
		synctest.Test(t, func(t *testing.T) {
			var log testrig.LockedBuffer
			opts, sub := cap.Options{Logger: log.Logger()}, subscribe.To("t", func(context.Context, string) error { return failure })
			first := testrig.Running(t, opts, sub)
			last := first.Again(t, opts, sub).Started(t)
			testrig.MustDo(t, first.Publish(t.Context(), cap.NoTx, "t", ""))
			testrig.Elapse(10 * time.Second)
			for _, r := range []*testrig.Rig{first, last} {
				testrig.MustDo(t, r.Stop(t.Context()))
				if strings.Contains(log.String(), "the last instance") != (r == last && failure != nil) {
					t.Errorf("last: %t, failure: %v; the log is %s", r == last, failure, log.String())
				}
			}
		})
	}
}

func TestSettingsAndProgressAreToldFromWarnings(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var log testrig.LockedBuffer
		settings := testrig.Names("setting", 2*operator.MaxNotes)
		queue := auditedQueue{testrig.NewQueue(), func(context.Context) transport.Findings {
			return transport.Findings{Risks: slices.Concat(settings, []string{"drained", "throttled"}), Settings: settings, Progress: []string{"drained"}}
		}}
		r := testrig.Running(t, cap.Options{Transport: queue, Logger: slog.New(slog.NewTextHandler(&log, nil))})
		testrig.Elapse(time.Minute)
		if in := descriptionOf(t, r); !testrig.AnyHas(in.Notes, "throttled") || len(in.Settings) != len(in.Notes)-2 || !slices.Equal(r.Health(t.Context()).Settings, settings) {
			t.Errorf("the notes are %q, and the settings %q", in.Notes, in.Settings)
		}
		if text := log.String(); strings.Count(text, "drained") != 1 || !strings.Contains(text, "level=INFO msg=drained") {
			t.Errorf("the log is %s", text)
		}
	})
}

func TestABroadcastsSuccessEndsItsExpiries(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		r := testrig.Running(t, cap.Options{}, subscribe.To("t", testrig.NewJournal().Handler, subscribe.Broadcast(func(context.Context) {})))
		for i, late := range []time.Duration{time.Hour, time.Hour, time.Hour, 0} {
			testrig.MustDo(t, r.Publish(t.Context(), cap.NoTx, "t", "", cap.WithDueAt(time.Now().Add(-late)), cap.WithLifetime(time.Minute)))
			testrig.Elapse(3 * time.Minute)
			if notes := r.Health(t.Context()).Notes; testrig.AnyHas(notes, "keep expiring") != (i == 2) {
				t.Errorf("after message %d, the notes are %q", i, notes)
			}
		}
	})
}

type storeWithRisks struct {
	storage.Storage

	risks []storage.Risk
}

func (s storeWithRisks) Risks() []storage.Risk   { return s.risks }
func (s storeWithRisks) Unwrap() storage.Storage { return s.Storage }

func TestOnlyTheDurabilityOfADatabaseIsAQuietSetting(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		risks := []storage.Risk{{Kind: storage.RiskDurability, Text: "a crash undoes the last second"}, {Text: "a role reaches other tenants"}}
		r := testrig.Running(t, cap.Options{Storage: storeWithRisks{testrig.NewStore(), risks}})
		testrig.Elapse(time.Minute)
		h, in := r.Health(t.Context()), descriptionOf(t, r)
		if len(h.Notes) != 2 || len(h.Settings) != 1 || !testrig.AnyHas(h.Settings, "crash") || !slices.Equal(in.Notes, h.Notes) || !slices.Equal(in.Settings, h.Settings) {
			t.Errorf("Health has the settings %q of %q, and the description %q of %q", h.Settings, h.Notes, in.Settings, in.Notes)
		}
	})
}

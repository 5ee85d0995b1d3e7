package enginetest

import (
	"fmt"
	"log/slog"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/internal/testrig"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/subscribe"
)

// logLines adds each line of a log to a journal.
type logLines struct{ *testrig.Journal }

func (l logLines) Write(line []byte) (int, error) {
	l.Add(string(line))
	return len(line), nil
}

func TestMessagesBehindAnUnroutableTopicAreReportedUntilTheyAreSent(t *testing.T) {
	t.Parallel()
	for keys, count := range map[int]string{3: "3", 600: "500+"} {
		synctest.Test(t, func(t *testing.T) {
			j, log := testrig.NewJournal(), logLines{testrig.NewJournal()}
			r := testrig.Running(t, cap.Options{Logger: slog.New(slog.NewTextHandler(log, nil))}, subscribe.To("order.placed", j.Handler))
			reports := func() string {
				instances, err := r.MustOperator(t).Instances(t.Context())
				testrig.MustDo(t, err)
				return fmt.Sprint(r.Health(t.Context()).Notes, operator.Blockages(instances))
			}
			testrig.PublishNumbers(t, r, "order.drafted", keys, keys)
			testrig.PublishNumbers(t, r, "order.placed", keys, keys)
			testrig.Elapse(6 * time.Second)
			wantEntries(t, j)
			if got := reports(); strings.Count(got, "behind topic order.drafted, which has no subscriber: "+count) != 2 || !strings.Contains(got, "OptionalTopics") {
				t.Errorf("reports: %s", got)
			}
			if !strings.Contains(fmt.Sprint(log.All()), "topic=order.drafted waiting="+count) {
				t.Errorf("log: %q", log.All())
			}
			r.Again(t, cap.Options{}, subscribe.To("order.drafted", testrig.NewJournal().Handler, subscribe.Group("drafts"))).Started(t)
			testrig.Elapse(2 * time.Minute)
			if testrig.WantNumbers(t, j, keys, 0); strings.Contains(reports(), "behind topic") {
				t.Errorf("reports: %s", reports())
			}
		})
	}
}

func TestASuccessorReportsAnOldBlockageWithinSeconds(t *testing.T) {
	t.Parallel()
	for _, overlap := range []time.Duration{0, 20 * time.Second} {
		synctest.Test(t, func(t *testing.T) {
			j := testrig.NewJournal()
			old := testrig.Running(t, cap.Options{}, subscribe.To("order.placed", j.Handler))
			testrig.PublishNumbers(t, old, "order.drafted", 3, 3)
			testrig.PublishNumbers(t, old, "order.placed", 3, 3)
			testrig.Elapse(8*time.Minute + 30*time.Second) // the next retry is at 13 minutes
			replace := func(opts cap.Options) {
				next := old.Again(t, opts, subscribe.To("order.placed", j.Handler)).Started(t)
				testrig.Elapse(overlap)
				testrig.MustDo(t, old.Stop(t.Context()))
				old = next
				testrig.Elapse(11 * time.Second)
			}
			replace(cap.Options{})
			instances, err := old.MustOperator(t).Instances(t.Context())
			testrig.MustDo(t, err)
			if got := fmt.Sprint(old.Health(t.Context()).Notes, operator.Blockages(instances)); strings.Count(got, "has no subscriber: 3") != 2 {
				t.Errorf("overlap of %s: reports: %s", overlap, got)
			}
			replace(cap.Options{OptionalTopics: []string{"order.drafted"}})
			testrig.WantNumbers(t, j, 3, 0)
		})
	}
}

func TestOnlyOptionalTopicsCountAsSentWithoutASubscriber(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		j := testrig.NewJournal()
		r := testrig.Running(t, cap.Options{TopicNamePrefix: "shop", OptionalTopics: []string{"*.drafted"}}, subscribe.To("order.placed", j.Handler))
		for _, first := range []string{"order.drafted", "order.checked"} {
			testrig.MustDo(t, r.Publish(t.Context(), cap.NoTx, first, "", cap.WithKey(first)))
			testrig.MustDo(t, r.Publish(t.Context(), cap.NoTx, "order.placed", "after "+first, cap.WithKey(first)))
		}
		testrig.Elapse(time.Second)
		wantEntries(t, j, "after order.drafted")
	})
}

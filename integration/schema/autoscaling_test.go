package schema

import (
	"context"
	"errors"
	"fmt"
	"os"
	"regexp"
	"strings"
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/saga"
	"github.com/capbus/gocap/subscribe"
	"github.com/capbus/gocap/transport/memqueue"
)

// autoscalingQuery returns the query under a heading of the manual.
func autoscalingQuery(t *testing.T, heading string) string {
	t.Helper()
	page, err := os.ReadFile("../../docs/autoscaling.md")
	harness.Must(t, err)
	return string(regexp.MustCompile("(?s)## " + heading + ".*?```sql\n(.*?)```").FindSubmatch(page)[1])
}

func TestTheAutoscalingQueriesCountWhatCanRun(t *testing.T) {
	t.Parallel()
	for kind, heading := range map[string]string{"postgres": "PostgreSQL", "mariadb": "MySQL"} {
		t.Run(kind, func(t *testing.T) {
			t.Parallel()
			ctx, store, query := t.Context(), harness.NewStore(t, kind), autoscalingQuery(t, heading)
			want := func(what string, ahead time.Duration, n int) {
				shifted := strings.ReplaceAll(query, "60", fmt.Sprint(60+int(ahead.Seconds())))
				testwait.Eventually(t, fmt.Sprint(what, " makes it ", n), func() bool { return harness.Int(t, store.DB(), shifted) == n })
			}
			handle := func(_ context.Context, body string) error {
				return map[string]error{"retry": errors.New("later"), "fail": subscribe.Reject(errors.New("never"))}[body]
			}
			approval := saga.Definition[int]{Name: "approval", Steps: []saga.Step[int]{
				{Name: "wait", Action: saga.Await(func(*int, string) {}), Timeout: 20 * time.Hour},
			}}
			bus := harness.StartBus(t, store, memqueue.New(memqueue.Config{}), func(o *cap.Options) {
				o.Timers, o.FailedRetryInterval, o.Schedules = true, time.Hour, []cap.Schedule{{Name: "rare", Cron: "30 2 29 2 *", Topic: "t"}}
			}, harness.WithSubscriptions(approval.Coordinator(), harness.Subscribe("t", handle, subscribe.Ordered(), subscribe.HoldOnFailure())))
			op, err := bus.Operator()
			harness.Must(t, err)
			for _, body := range []string{"ok", "fail", "retry"} {
				harness.Must(t, bus.Publish(ctx, cap.NoTx, "t", body))
				harness.Must(t, bus.Publish(ctx, cap.NoTx, "t", body, cap.WithKey(body)))
				harness.Must(t, bus.Publish(ctx, cap.NoTx, "t", "behind", cap.WithKey(body)))
			}
			harness.Must(t, bus.Publish(ctx, cap.NoTx, "t", "ok", cap.WithTimer("reminder"), cap.WithDelay(10*time.Hour)))
			want("finished, held and waiting work", 0, 0)
			want("a due retry with a key and one without", 5*time.Hour, 2)
			want("a due timer", 11*time.Hour, 3)
			harness.Must(t, bus.InTx(ctx, func(ctx context.Context, tx cap.Tx) error {
				_, err := approval.Start(ctx, bus, tx, "1", 0)
				return err
			}))
			want("a saga's deadline", 21*time.Hour, 4)
			harness.Must(t, approval.Signal(ctx, bus, cap.NoTx, "1", "wait", ""))
			want("a completed saga", 21*time.Hour, 3)
			const decade = 10 * 365 * 24 * time.Hour
			want("a due schedule", decade, 4)
			harness.Stop(t, bus)
			want("a stop", 0, 0)
			want("a due schedule without an instance", decade, 4)
			_, err = op.PauseSchedule(ctx, operator.ScheduleID{Name: "rare"}, "")
			harness.Must(t, err)
			want("a paused schedule", decade, 3)
			_, err = op.RetryMatching(ctx, operator.Filter{Box: operator.Received}, operator.Bulk{})
			harness.Must(t, err)
			want("a backlog in the inbox", 0, 2)
			publisher := harness.NewBus(t, store, nil)
			harness.Must(t, publisher.Publish(ctx, cap.NoTx, "t", "ok", cap.WithKey("k")))
			want("an unsent message with a key", 0, 3)
			harness.Must(t, publisher.Publish(ctx, cap.NoTx, "t", "ok"))
			want("an unsent message without a key", 0, 4)
		})
	}
}

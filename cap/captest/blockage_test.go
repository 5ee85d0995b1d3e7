package captest_test

import (
	"io"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/captest"
)

type redirected struct {
	testing.TB

	out    io.Writer
	failed bool
}

func (r redirected) Output() io.Writer { return r.out }

func (r redirected) Failed() bool { return r.failed }

func TestOnlyAFailedTestReportsUnroutableTopics(t *testing.T) {
	t.Parallel()
	for _, failed := range []bool{true, false} {
		var out strings.Builder
		synctest.Test(t, func(t *testing.T) {
			bus := captest.New(redirected{t, &out, failed})
			for _, topic := range []string{"order.drafted", "order.placed"} {
				if err := bus.Publish(t.Context(), cap.NoTx, topic, 1, cap.WithKey("k")); err != nil {
					t.Fatal(err)
				}
			}
			captest.Drain(t, bus)
			time.Sleep(time.Minute)
		})
		reported := strings.Contains(out.String(), "message is unroutable") &&
			strings.Contains(out.String(), "behind topic order.drafted, which has no subscriber: 1; start a subscriber")
		if failed && !reported || !failed && out.Len() > 0 {
			t.Errorf("failed is %t, and the output: %s", failed, &out)
		}
	}
}

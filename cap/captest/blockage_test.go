package captest_test

import (
	"io"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/captest"
)

type redirected struct {
	testing.TB

	out io.Writer
}

func (r redirected) Output() io.Writer { return r.out }

func TestOutputCountsMessagesBehindAnUnroutableTopic(t *testing.T) {
	t.Parallel()
	var out strings.Builder
	synctest.Test(t, func(t *testing.T) {
		bus := captest.New(redirected{t, &out})
		for _, topic := range []string{"order.drafted", "order.placed"} {
			if err := bus.Publish(t.Context(), cap.NoTx, topic, 1, cap.WithKey("k")); err != nil {
				t.Fatal(err)
			}
		}
		captest.Drain(t, bus)
	})
	if !strings.Contains(out.String(), "behind topic order.drafted, which has no subscriber: 1; start a subscriber") {
		t.Errorf("output: %s", &out)
	}
}

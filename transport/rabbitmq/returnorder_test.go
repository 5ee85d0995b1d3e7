package rabbitmq_test

import (
	"context"
	"errors"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/rabbitmq"
)

func TestRedeliveryBehindLaterMessagesIsReported(t *testing.T) {
	t.Parallel()
	for _, windows := range [][]int{{6, 2, 8}, {2, 6, 8}} {
		tr, group := open(t, rabbitmq.Config{}), newName()
		src := transport.Source{Group: group, Topics: []string{"a"}, Ordered: true}
		must(t, tr.Declare(t.Context(), src))
		for i := range 8 {
			stored(t, tr.Send(t.Context(), []*transport.Message{message("a", strconv.Itoa(i))}))
		}
		var got []string
		for _, src.Window = range windows {
			c := receive(t, tr, src)
			got = nil
			for range src.Window {
				got = append(got, string(c.next().Message().Body))
			}
			c.stop()
		}
		risks := strings.Join(tr.Audit(t.Context()).Risks, "\n")
		if strings.Contains(risks, "behind later ones") == slices.IsSorted(got) {
			t.Errorf("with the windows %v, the order is %v, and the risks are %q", windows, got, risks)
		}
	}
}

func TestDefaultOrderReportsOnlyMovedMessagesWithAKey(t *testing.T) {
	t.Parallel()
	for _, key := range []string{"", "k"} {
		tr := open(t, rabbitmq.Config{})
		src := transport.Source{Group: newName(), Topics: []string{"a"}, MayOrder: true}
		must(t, tr.Declare(t.Context(), src))
		for i := range 8 {
			m := message("a", strconv.Itoa(i))
			m.Headers[transport.HeaderSentTime] = "2026-01-01T00:00:00Z"
			if key != "" {
				m.Headers[transport.HeaderKey] = key
			}
			stored(t, tr.Send(t.Context(), []*transport.Message{m}))
		}
		var got []string
		for _, src.Window = range []int{6, 2, 8} {
			c := receive(t, tr, src)
			got = nil
			for range src.Window {
				got = append(got, string(c.next().Message().Body))
			}
			c.stop()
		}
		risks := strings.Join(tr.Audit(t.Context()).Risks, "\n")
		if want := key != "" && !slices.IsSorted(got); strings.Contains(risks, "behind later ones") != want {
			t.Errorf("with the key %q, the order is %v, and the risks are %q", key, got, risks)
		}
	}
}

// The bodies grow, so the window would shrink again while the messages of the first one return.
func TestShrinkingWindowKeepsTheOrder(t *testing.T) {
	t.Parallel()
	const count, smallest = 100, 1000
	tr := open(t, rabbitmq.Config{WindowBytes: 20 * smallest})
	src := transport.Source{Group: newName(), Topics: []string{"a"}, Ordered: true, Window: count}
	must(t, tr.Declare(t.Context(), src))
	for i := range count {
		stored(t, tr.Send(t.Context(), []*transport.Message{message("a", strings.Repeat("x", smallest+20*i))}))
	}
	ctx, stop := context.WithCancel(t.Context())
	defer stop()
	var sizes []int
	for ctx.Err() == nil {
		err := tr.Receive(ctx, src, func(_ context.Context, batch []transport.Delivery) {
			for _, d := range batch {
				if size := len(d.Message().Body); !slices.Contains(sizes, size) {
					sizes = append(sizes, size)
				}
				must(t, d.Ack())
			}
			if len(sizes) == count {
				stop()
			}
		})
		if !errors.Is(err, transport.ErrUnavailable) {
			must(t, err)
		}
	}
	if !slices.IsSorted(sizes) {
		t.Errorf("the bodies have arrived with the sizes %v", sizes)
	}
}

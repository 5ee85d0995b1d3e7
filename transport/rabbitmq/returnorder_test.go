package rabbitmq_test

import (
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

package cli

import (
	"strings"
	"testing"

	"github.com/capbus/gocap/operator"
)

func TestLeftoversOfAGroup(t *testing.T) {
	t.Parallel()
	for want, r := range map[string]operator.Removed{
		"OptionalTopics, or they block the later messages of their keys: a, b.*": {Unbound: []string{"a", "b.*"}},
		"The queue old-orders stays in the broker":                               {Queues: []operator.LeftQueue{{Name: "old-orders"}}},
		"so it stops filling":                   {Queues: []operator.LeftQueue{{Name: "q"}}},
		"It keeps filling until you delete it":  {Queues: []operator.LeftQueue{{Name: "q", KeepsFilling: true}}},
		"That name is assumed":                  {Queues: []operator.LeftQueue{{Name: "q", Assumed: true}}},
		"delete it with:\n  brokerctl delete q": {Queues: []operator.LeftQueue{{Name: "q", Delete: []string{"brokerctl delete q"}}}},
	} {
		if got := strings.Join(leftovers(r), "\n"); !strings.Contains(got, want) {
			t.Errorf("got %q, want %q in it", got, want)
		}
	}
}

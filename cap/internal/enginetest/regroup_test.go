package enginetest

import (
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/cap/internal/testrig"
	"github.com/capbus/gocap/subscribe"
)

func TestAChangeOfGroupIsReported(t *testing.T) {
	t.Parallel()
	type release = []subscribe.Subscription
	stays, before := subscribe.To("a", alwaysFails), subscribe.To("b", alwaysFails)
	after := subscribe.To("b", alwaysFails, subscribe.Group("own"))
	for name, c := range map[string]struct {
		old, next release
		reported  bool
	}{
		"move":            {release{stays, before}, release{stays, after}, true},
		"rollback":        {release{stays, after}, release{stays, before}, true},
		"added group":     {release{stays, before}, release{stays, before, after}, false},
		"another service": {release{stays, before}, release{after}, false},
	} {
		synctest.Test(t, func(t *testing.T) {
			notes := testrig.Running(t, cap.Options{}, c.old...).Again(t, cap.Options{}, c.next...).Started(t).Health(t.Context()).Notes
			if slices.ContainsFunc(notes, func(note string) bool { return strings.Contains(note, "OwnWorkers") }) != c.reported {
				t.Errorf("%s: the notes are %q", name, notes)
			}
		})
	}
}

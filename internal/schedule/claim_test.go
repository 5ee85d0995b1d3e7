package schedule

import (
	"testing"
	"time"
)

func TestServiceWithoutADefaultGroupIsKnownByItsProgram(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		first, second Service
		admitted      bool
	}{
		"the same program":        {Service{Program: "shop/api"}, Service{Program: "shop/api"}, true},
		"it gets a group":         {Service{Program: "shop/api"}, Service{Group: "shop", Program: "shop/api"}, true},
		"two programs of a group": {Service{Group: "shop", Program: "shop/api"}, Service{Group: "shop", Program: "shop/worker"}, true},
		"two programs":            {Service{Program: "shop/api"}, Service{Program: "mail/api"}, false},
		"one of them has a group": {Service{Group: "shop", Program: "shop/api"}, Service{Program: "mail/api"}, false},
	} {
		var stored claim
		stored.add(c.first, "one definition", time.Time{})
		if got := stored.admits(c.second, "another", &State{}); got != c.admitted {
			t.Errorf("%s: admitted is %t", name, got)
		}
	}
}

package transporttest

import (
	"slices"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/capbus/gocap/internal/testkit/testspy"
)

// watch runs one case on a broker in a bubble, where waiting costs nothing.
func watch(t *testing.T, name string, w wrong) *testspy.Spy {
	t.Helper()
	all := cases()
	i := slices.IndexFunc(all, func(c testCase) bool { return c.name == name })
	if i < 0 {
		t.Fatalf("no case is called %q", name)
	}
	var s *testspy.Spy
	synctest.Test(t, func(t *testing.T) {
		b := newBroker(w)
		s = testspy.Run(t.Context(), t, func(tb testing.TB) { tb.Helper(); all[i].check(tb, b, DefaultWait, b.cut) })
		close(b.quit)
	})
	if s.Failed() && !strings.Contains(strings.Join(s.Logs, "\n"), all[i].why) {
		t.Errorf("the case failed without quoting the contract: %q", s.Logs)
	}
	return s
}

package storagetest

import (
	"testing"

	"github.com/capbus/gocap/internal/testkit/testspy"
)

// observe runs a case without failing t.
func observe(t *testing.T, c testCase, open Opener, cfg config) *testspy.Spy {
	t.Helper()
	return testspy.Run(t.Context(), t, func(tb testing.TB) { tb.Helper(); c.check(tb, open, cfg) })
}

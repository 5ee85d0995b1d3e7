package captest_test

import (
	"context"
	"strings"
	"testing"

	"github.com/capbus/gocap/internal/testkit/testspy"
)

type spy struct{ *testspy.Spy }

// observe runs a user's test without failing t.
func observe(t *testing.T, test func(tb testing.TB)) *spy {
	t.Helper()
	return &spy{testspy.Run(t.Context(), t, test)}
}

// wantFatal checks that the test was ended, with a message that says all this.
func (s *spy) wantFatal(t *testing.T, words ...string) {
	t.Helper()
	if !s.Ended {
		t.Errorf("the test was not ended; it said: %s", s.Text())
	}
	for _, w := range words {
		if !strings.Contains(s.Text(), w) {
			t.Errorf("the failure does not say %q: %s", w, s.Text())
		}
	}
}

// inTest runs a test outside of one, for the examples.
func inTest(test func(t testing.TB)) {
	testspy.Run(context.Background(), nil, test)
}

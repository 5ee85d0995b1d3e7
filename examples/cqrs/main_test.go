package main

import (
	"strings"
	"testing"

	"github.com/capbus/gocap/internal/testkit/examplelog"
	"github.com/capbus/gocap/internal/testkit/leaktest"
	"github.com/capbus/gocap/internal/testkit/testenv"
)

func TestMain(m *testing.M) { leaktest.Main(m) }

func TestOnlyCommittedBookingsArePublished(t *testing.T) {
	t.Parallel()
	testenv.Slow(t)
	examplelog.Check(t, examplelog.Capture())
	var out strings.Builder
	if err := run(t.Context(), &out, t.TempDir()); err != nil {
		t.Fatal(err)
	}
	const want = "Ada: booked true\nBob: booked false\nEve: booked true\nevents of: [Ada Eve]\n"
	if out.String() != want {
		t.Errorf("it printed:\n%swant:\n%s", &out, want)
	}
}

//go:build !capnofx

package main

import (
	"path/filepath"
	"testing"

	"github.com/capbus/gocap/internal/testkit/examplelog"
	"github.com/capbus/gocap/internal/testkit/leaktest"
	"github.com/capbus/gocap/internal/testkit/testenv"
)

func TestMain(m *testing.M) { leaktest.Main(m) }

// TestBalances: every way has the right balance, and without one the money is
// gone ten times, so that the deliveries are really repeated.
func TestBalances(t *testing.T) {
	t.Parallel()
	testenv.Slow(t)
	examplelog.Check(t, examplelog.Capture(), "the success is lost")
	balances, err := run(t.Context(), filepath.Join(t.TempDir(), "books.db"))
	if err != nil {
		t.Fatal(err)
	}
	for _, w := range ways(nil) {
		want := opening - amount
		if w.account == "nothing" {
			want = opening - times*amount
		}
		if got := balances[w.account]; got != want {
			t.Errorf("%s: the balance is %d, want %d", w.account, got, want)
		}
	}
}

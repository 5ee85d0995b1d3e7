package main

import (
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/capbus/gocap/cap/captest"
	"github.com/capbus/gocap/internal/testkit/examplelog"
	"github.com/capbus/gocap/internal/testkit/testenv"
	"github.com/capbus/gocap/storage/sqlite"
)

func must(t *testing.T, err error) {
	t.Helper()
	if err != nil {
		t.Fatal(err)
	}
}

// openShop returns a shop, and a function that lets time pass and expects the mails that start with prefix.
func openShop(t *testing.T, prefix string) (s *shop, after func(d time.Duration, want ...string)) {
	t.Helper()
	store, err := sqlite.Open(":memory:", sqlite.Config{})
	must(t, err)
	t.Cleanup(func() { must(t, store.Close()) })
	must(t, store.DB().AutoMigrate(&Cart{}))
	mails := make(chan string, 100)
	s = &shop{store: store, remindAfter: 24 * time.Hour, mail: func(text string) { mails <- text }}
	s.bus = captest.NewWith(t, s.configure)
	return s, func(d time.Duration, want ...string) {
		t.Helper()
		captest.Advance(t, s.bus, d)
		captest.RequireHandled(t, s.bus)
		var got []string
		for len(mails) > 0 {
			if text := <-mails; strings.HasPrefix(text, prefix) {
				got = append(got, text)
			}
		}
		if !slices.Equal(got, want) {
			t.Fatalf("after %s, the mails are %q, want %q", d, got, want)
		}
	}
}

func TestTheProgramLogsNoWarning(t *testing.T) {
	t.Parallel()
	testenv.Slow(t)
	examplelog.Check(t, examplelog.Capture())
	main()
}

func TestTheReminderMovesAndEndsAtCheckout(t *testing.T) {
	t.Parallel()
	s, after := openShop(t, "reminder")
	must(t, s.save(t.Context(), Cart{ID: "cart-17", Items: 1}))
	must(t, s.save(t.Context(), Cart{ID: "cart-18", Items: 4}))
	after(23 * time.Hour)
	must(t, s.save(t.Context(), Cart{ID: "cart-17", Items: 2}))
	must(t, s.checkOut(t.Context(), "cart-18"))
	after(23 * time.Hour)
	after(2*time.Hour, "reminder: cart-17 has 2 items")
	// The others were never sent, so it is not the handler that has dropped them.
	captest.RequirePublished[Cart](t, s.bus, cartAbandoned.Name)
}

func TestTheReportIsMailedEveryNight(t *testing.T) {
	t.Parallel()
	s, after := openShop(t, "open carts")
	op, err := s.bus.Operator()
	must(t, err)
	schedules, err := op.Schedules(t.Context())
	must(t, err)
	// The first run can be at any moment, so stop at noon after it, and count from there.
	after(time.Until(schedules[0].NextRun)+10*time.Hour, "open carts: 0")
	must(t, s.save(t.Context(), Cart{ID: "cart-17", Items: 1}))
	after(48*time.Hour, "open carts: 1", "open carts: 1")
}

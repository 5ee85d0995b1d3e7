package cli

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"sync/atomic"
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/subscribe"
)

// confirmLate runs a command, and calls meanwhile between its question and the answer.
func (s service) confirmLate(line string, meanwhile func()) output {
	s.t.Helper()
	user := lateYes{make(chan struct{}), make(chan struct{})}
	result := make(chan output, 1)
	go func() { result <- shell{t: s.t, dsn: s.dsn, terminal: user}.try(line) }()
	select {
	case <-user.asked:
	case o := <-result:
		s.t.Fatalf("nothing was asked: %s%s", o.stdout, o.stderr)
	}
	meanwhile()
	close(user.answer)
	return <-result
}

func (s service) operator() *operator.Operator {
	s.t.Helper()
	op, err := s.bus.Operator()
	harness.Must(s.t, err)
	return op
}

// waitForRows waits until the inbox has so many rows in a state.
func (s service) waitForRows(state operator.State, want int) {
	s.t.Helper()
	rows := 0
	testwait.WhileProgressing(s.t, "the messages are "+state.String(), func() int { return rows }, func() bool {
		counts, err := s.operator().Count(s.t.Context(), operator.Received, "")
		harness.Must(s.t, err)
		rows = counts.States[state-1].Rows
		return rows == want
	})
}

func TestOnlyTheListedMessageIsRetriedOutOfOrder(t *testing.T) {
	t.Parallel()
	harness.EachDatabase(t, func(t *testing.T, kind string) { //nolint:thelper // the test itself
		var fixed atomic.Bool
		var retried harness.Journal
		s := startService(t, kind, newQueue(), harness.Subscribe("price", func(ctx context.Context, price string) error {
			switch {
			case price == "new":
				return nil
			case fixed.Load():
				return retried.Handle(ctx, price)
			}
			return subscribe.Reject(errors.New("outage"))
		}))
		for i := range 10 {
			s.publish("price", strconv.Itoa(i), cap.WithKey(strconv.Itoa(i)))
		}
		later := s.publish("price", "new", cap.WithKey("0"))
		s.waitIdle()
		s.confirmLate("retry --all --overtaken", func() {
			for i := 1; i <= 5; i++ {
				s.publish("price", "new", cap.WithKey(strconv.Itoa(i)))
			}
			s.waitIdle()
			fixed.Store(true)
		}).has("because of --overtaken: 1 message", later, "Retried 5", "or may have: 5 messages")
		s.bus.Wake()
		s.waitExactly(&retried, "0", "6", "7", "8", "9")
		s.run(0, "audit").has("5 (1 out of order)")
	})
}

func TestTheCountedMessagesAreWithdrawnAfterFurtherAttempts(t *testing.T) {
	t.Parallel()
	harness.EachDatabase(t, func(t *testing.T, kind string) { //nolint:thelper // the test itself
		const counted, recovering = 540, 25 // more than one batch
		var recovered atomic.Bool
		s := startService(t, kind, newQueue(), harness.Subscribe("placed", func(_ context.Context, n int) error {
			if n < 0 || n < recovering && recovered.Load() {
				return nil
			}
			return subscribe.RetryAfter(time.Hour, errors.New("no carrier"))
		}))
		for n := range counted {
			s.publish("placed", n)
			if n%7 == 0 {
				s.publish("placed", -1)
			}
		}
		s.waitForRows(operator.Retrying, counted)
		attemptAgain := func(retrying int) {
			_, err := s.operator().RunNowMatching(t.Context(), operator.Filter{Box: operator.Received, States: []operator.State{operator.Retrying}}, operator.Bulk{})
			harness.Must(t, err)
			s.waitForRows(operator.Scheduled, 0)
			s.waitForRows(operator.Retrying, retrying)
		}
		s.confirmLate("give-up --all --box received", func() {
			recovered.Store(true)
			s.publish("placed", counted)
			s.waitForRows(operator.Retrying, counted+1)
			attemptAgain(counted + 1 - recovering)
		}).has("Gave up 515", "no longer matching: 25 succeeded.")
		s.confirmLate("erase --all --box received --state retrying", func() { attemptAgain(1) }).has("Erased 1 ")
		s.run(0, "delete --all --yes --box received").has("Deleted 516")
	})
}

// ledger is a service whose first entry keeps retrying, with another behind it.
type ledger struct {
	service

	entries harness.Journal
	fixed   atomic.Bool
	first   string // its message id
}

func startLedger(t *testing.T, kind string, retryAfter time.Duration) *ledger {
	t.Helper()
	l := &ledger{}
	l.service = startService(t, kind, newQueue(), harness.Subscribe("entry", func(ctx context.Context, entry string) error {
		if entry == "wrong" && !l.fixed.Load() {
			return subscribe.RetryAfter(retryAfter, errors.New("no such account"))
		}
		return l.entries.Handle(ctx, entry)
	}, subscribe.Ordered(), subscribe.HoldOnFailure()))
	l.first = l.publish("entry", "wrong", cap.WithKey("k"))
	l.publish("entry", "next", cap.WithKey("k"))
	l.waitForRows(operator.Retrying, 1)
	l.waitForRows(operator.Scheduled, 1)
	return l
}

func (l *ledger) waitUntilDueInPause() {
	l.t.Helper()
	testwait.Eventually(l.t, "the retry is due in the pause", func() bool {
		instances, err := l.operator().Instances(l.t.Context())
		harness.Must(l.t, err)
		stopped := len(instances) == 1 && len(instances[0].PausedSubscriptions) == 1 && len(instances[0].Running) == 0
		return stopped && time.Until(l.failedRow(l.first).DueAt) < 0
	})
}

func (l *ledger) edit() {
	l.t.Helper()
	file := filepath.Join(l.t.TempDir(), "body.json")
	harness.Must(l.t, os.WriteFile(file, []byte(`"right"`), 0o600))
	args := []string{l.first, "--file", file, "--digest", l.failedRow(l.first).BodyDigest()}
	l.run(0, "edit --dry-run", args...).has("Would edit and retry 1 message")
	l.run(0, "edit --yes", args...).has("Edited and retried 1 message")
}

func (l *ledger) wantEntries(want ...string) {
	l.t.Helper()
	l.bus.Wake()
	l.entries.Wait(l.t, len(want))
	if got := l.entries.Entries(); !slices.Equal(got, want) {
		l.t.Errorf("handled %q, want %q", got, want)
	}
}

func TestARetryingMessageIsEditedInItsPlace(t *testing.T) {
	t.Parallel()
	harness.EachDatabase(t, func(t *testing.T, kind string) { //nolint:thelper // the test itself
		l := startLedger(t, kind, time.Hour)
		l.edit()
		l.wantEntries("right", "next")
	})
}

func TestAMessageThatComesDueInAPauseIsRepairedInItsPlace(t *testing.T) {
	t.Parallel()
	giveUp := func(l *ledger) { l.run(0, "give-up --yes --box received", l.first) }
	for name, c := range map[string]struct {
		repair func(*ledger)
		want   []string
	}{
		"edit":          {(*ledger).edit, []string{"right", "next"}},
		"give up, edit": {func(l *ledger) { giveUp(l); l.edit() }, []string{"right", "next"}},
		"give up, retry": {func(l *ledger) {
			giveUp(l)
			l.fixed.Store(true)
			l.run(0, "retry", l.first).has("Retried 1")
		}, []string{"wrong", "next"}},
		"give up, delete": {func(l *ledger) { giveUp(l); l.run(0, "delete --yes --box received", l.first).has("Deleted 1") }, []string{"next"}},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			harness.EachDatabase(t, func(t *testing.T, kind string) { //nolint:thelper // the test itself
				l := startLedger(t, kind, 2*time.Second)
				l.run(0, "pause g --subscriber entry --reason repair")
				l.bus.Wake()
				l.waitUntilDueInPause()
				c.repair(l)
				l.run(0, "resume g --subscriber entry")
				l.wantEntries(c.want...)
			})
		})
	}
}

func TestAMessageThatIsRefusedForAnotherReasonAfterTheCountIsReportedOnce(t *testing.T) {
	t.Parallel()
	release := make(chan struct{})
	s := startService(t, "sqlite", newQueue(), harness.Subscribe("price", func(ctx context.Context, price string) error {
		if price == "slow" {
			select {
			case <-release:
			case <-ctx.Done():
			}
		}
		return subscribe.Reject(errors.New("outage"))
	}))
	s.publish("price", "old", cap.WithKey("a"))
	s.publish("price", "other", cap.WithKey("b"))
	s.publish("price", "slow", cap.WithKey("a"))
	s.waitForRows(operator.Failed, 2)
	s.waitForRows(operator.Scheduled, 1)
	s.confirmLate("retry --all", func() {
		close(release)
		s.waitForRows(operator.Failed, 3)
	}).has("Retried 1 failed message", "refused 1 message")
}

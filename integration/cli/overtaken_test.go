package cli

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"sync/atomic"
	"testing"
	"time"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testwait"
	"github.com/capbus/gocap/operator"
	"github.com/capbus/gocap/subscribe"
)

func (s service) failedRow(messageID string) *operator.Message {
	s.t.Helper()
	op, err := s.bus.Operator()
	harness.Must(s.t, err)
	m, err := op.Read(s.t.Context(), operator.Received, messageID)
	harness.Must(s.t, err)
	return m
}

func TestARetryDoesNotOverwriteANewerPrice(t *testing.T) {
	t.Parallel()
	harness.EachDatabase(t, func(t *testing.T, kind string) {
		t.Helper()
		var outage atomic.Bool
		var price atomic.Int64
		update := func(_ context.Context, cents int64) error {
			if outage.Load() {
				return subscribe.Reject(errors.New("outage"))
			}
			price.Store(cents)
			return nil
		}
		wantPrice := func(cents int64) {
			testwait.Eventually(t, "the price is set", func() bool { return price.Load() == cents })
		}
		s := startService(t, kind, newQueue(), harness.Subscribe("price", update, subscribe.Ordered()))
		outage.Store(true)
		old := s.publish("price", 1, cap.WithKey("tea"))
		wrong := s.publish("price", 2, cap.WithKey("tea"))
		last := s.publish("price", 3, cap.WithKey("coffee"))
		s.waitFor("list --state failed", wrong)
		s.waitFor("list --state failed", last)
		outage.Store(false)
		newer := s.publish("price", 4, cap.WithKey("tea"))
		wantPrice(4)

		s.run(3, "retry", old).has("Retried 0", "--overtaken", newer)
		s.run(3, "retry --all --dry-run --json").has(`"done":1`, `"overtaken":2`)
		s.typing("y\n").run(3, "retry --all").has("Retried 1", "or may have: 2 messages")
		wantPrice(3)
		s.run(0, "retry --overtaken", old)
		wantPrice(1)

		file := filepath.Join(t.TempDir(), "body.json")
		harness.Must(t, os.WriteFile(file, []byte("5"), 0o600))
		edit := []string{wrong, "--file", file, "--digest", s.failedRow(wrong).BodyDigest()}
		s.run(3, "edit --yes", edit...).has("--overtaken")
		s.run(0, "edit --yes --overtaken", edit...)
		wantPrice(5)
	})
}

func TestInstancesReportHowLongTheyKeepSucceededMessages(t *testing.T) {
	t.Parallel()
	s := startService(t, "sqlite", newQueue())
	s.run(0, "instances --json").has(`"succeed_message_expired_after"`)
}

func TestOnlyGivenUpAndErasedMessagesExpire(t *testing.T) {
	t.Parallel()
	harness.EachDatabase(t, func(t *testing.T, kind string) {
		t.Helper()
		handle := func(_ context.Context, body string) error {
			if body == "wait" {
				return subscribe.Snooze(time.Hour)
			}
			return subscribe.Reject(errors.New("declined"))
		}
		s := startService(t, kind, newQueue(), harness.Subscribe("placed", handle))
		failed := s.publish("placed", "fail")
		waiting := s.publish("placed", "wait")
		s.waitFor("list --state failed", failed)
		s.waitFor("list --box received", waiting)
		s.run(0, "show", failed).has("Expires never")
		for _, line := range []string{"list --state failed --json", "export --state failed"} {
			if o := s.run(0, line); o.contains("expires_at") || !o.contains(failed) {
				t.Errorf("%s prints %s", line, o.stdout)
			}
		}
		s.run(0, "erase --yes --box received", failed)
		s.run(0, "give-up --yes --box received", waiting)
		for _, id := range []string{failed, waiting} {
			m := s.failedRow(id)
			if keep := m.ExpiresAt.Sub(m.AddedAt); keep.Round(24*time.Hour) != 15*24*time.Hour {
				t.Errorf("the message with the error %q is kept for %v", m.LastError, keep)
			}
		}
	})
}

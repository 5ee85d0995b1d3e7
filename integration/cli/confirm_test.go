package cli

import (
	"context"
	"errors"
	"io"
	"testing"

	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/subscribe"
)

// lateYes is a terminal whose user answers when the test lets them.
type lateYes struct{ asked, answer chan struct{} }

func (l lateYes) Read(p []byte) (int, error) {
	close(l.asked)
	<-l.answer
	return copy(p, "y\n"), io.EOF
}

func TestAConfirmationLeavesLaterMessagesAlone(t *testing.T) {
	t.Parallel()
	harness.EachDatabase(t, func(t *testing.T, kind string) {
		t.Helper()
		reject := func(context.Context, string) error { return subscribe.Reject(errors.New("declined")) }
		s := startService(t, kind, newQueue(), harness.Subscribe("placed", reject))
		counted := s.publish("placed", "1")
		s.waitFor("list --state failed", counted)
		s.waitIdle()

		user := lateYes{make(chan struct{}), make(chan struct{})}
		result := make(chan output, 1)
		go func() { result <- shell{t: t, dsn: s.dsn, terminal: user}.try("delete --state failed --all") }()
		select {
		case <-user.asked:
		case o := <-result:
			t.Fatalf("nothing was asked: %s%s", o.stdout, o.stderr)
		}
		s.run(0, "delete --state failed --yes", counted)
		later := s.publish("placed", "2")
		s.waitFor("list --state failed", later)
		s.waitIdle()
		close(user.answer)
		(<-result).has("Deleted 0")
		s.run(0, "list --state failed").has(later)
	})
}

func TestAConfirmationLeavesAMessageThatHasFailedSinceTheCount(t *testing.T) {
	t.Parallel()
	harness.EachDatabase(t, func(t *testing.T, kind string) {
		t.Helper()
		release := make(chan struct{})
		reject := func(ctx context.Context, body string) error {
			if body == "slow" {
				select {
				case <-release:
				case <-ctx.Done():
				}
			}
			return subscribe.Reject(errors.New("declined"))
		}
		s := startService(t, kind, newQueue(), harness.Subscribe("placed", reject, subscribe.Concurrency(2)))
		older := s.publish("placed", "slow")
		s.waitFor("list --box received", older)
		counted := s.publish("placed", "quick")
		s.waitFor("list --state failed", counted)

		user := lateYes{make(chan struct{}), make(chan struct{})}
		result := make(chan output, 1)
		go func() { result <- shell{t: t, dsn: s.dsn, terminal: user}.try("delete --all") }()
		select {
		case <-user.asked:
		case o := <-result:
			t.Fatalf("nothing was asked: %s%s", o.stdout, o.stderr)
		}
		close(release)
		s.waitFor("list --state failed", older)
		close(user.answer)
		if o := <-result; !o.contains("Deleted 1 failed message") || o.code != 0 {
			t.Errorf("the command exits with %d:\n%s%s", o.code, o.stdout, o.stderr)
		}
		left := s.run(0, "list --state failed")
		if !left.contains(older) || left.contains(counted) {
			t.Errorf("these are left:\n%s", left.stdout)
		}
	})
}

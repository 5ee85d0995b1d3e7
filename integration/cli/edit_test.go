package cli

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"slices"
	"testing"

	"github.com/capbus/gocap/cap"
	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/cli"
	"github.com/capbus/gocap/subscribe"
)

func TestEditingAHeldMessageReleasesItsKeyInOrder(t *testing.T) {
	t.Parallel()
	harness.EachDatabase(t, func(t *testing.T, kind string) { //nolint:thelper // the test itself
		var ledger harness.Journal
		s := startService(t, kind, newQueue(), harness.Subscribe("entry", func(ctx context.Context, entry string) error {
			if entry == "wrong" {
				return subscribe.Reject(errors.New("no such account"))
			}
			return ledger.Handle(ctx, entry)
		}, subscribe.Ordered(), subscribe.HoldOnFailure()))
		held, file := s.publish("entry", "wrong", cap.WithKey("k")), filepath.Join(t.TempDir(), "body.json")
		s.publish("entry", "next", cap.WithKey("k"))
		s.waitFor("list --state failed", "no such account")
		digest := decode[map[string]string](s.run(0, "edit --json --save", file, held))["digest"]
		edit := "edit " + held + " --digest " + digest + " --file"
		s.run(cli.ExitProblems, edit, file).has("unchanged")
		harness.Must(t, os.WriteFile(file, []byte(`"right"`), 0o600))
		s.run(cli.ExitUsage, "edit --yes --file", file, held)
		s.run(cli.ExitProblems, "edit --yes --digest 00 --file", file, held).has("the digest is wrong", "somebody has edited")
		s.run(0, edit, file, "--dry-run").has("Would edit")
		s.run(cli.ExitNotConfirmed, edit, file).has(`"[-wrong-]{+right+}"`)
		s.typing("y\n").run(0, edit, file).has("Edited and retried 1 message.")
		ledger.Wait(t, 2)
		if got := ledger.Entries(); !slices.Equal(got, []string{"right", "next"}) {
			t.Errorf("handled %q", got)
		}
		s.run(cli.ExitProblems, edit, file, "--yes")
		s.run(0, "show", held).has("Note edited")
		if audit := s.run(0, "audit --json"); !audit.contains(digest) || audit.contains("right") {
			t.Errorf("the audit log is %s", audit.stdout)
		}
	})
}

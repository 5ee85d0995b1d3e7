package main

import (
	"os"
	"os/exec"
	"path/filepath"
	"strings"
	"testing"
)

// scratchCheckout is a Git repository of a test.
type scratchCheckout struct {
	t    *testing.T
	root string
}

func (c scratchCheckout) must(err error) {
	c.t.Helper()
	if err != nil {
		c.t.Fatal(err)
	}
}

func (c scratchCheckout) git(args string) {
	c.t.Helper()
	cmd := exec.CommandContext(c.t.Context(), "git", strings.Fields("-c user.name=test -c user.email=test@example.com -c commit.gpgsign=false "+args)...) //nolint:gosec // the test's own arguments
	cmd.Dir = c.root
	c.must(cmd.Run())
}

func (c scratchCheckout) write(name, text string) {
	c.t.Helper()
	c.must(os.WriteFile(filepath.Join(c.root, name), []byte(text), 0o600))
}

func (c scratchCheckout) commit() {
	c.t.Helper()
	c.git("add -A")
	c.git("commit -m change")
}

func (c scratchCheckout) record(args string) passRecord {
	c.t.Helper()
	r, err := parse(strings.Fields(args), false)
	c.must(err)
	return openPassRecord(c.t.Context(), c.root, r)
}

func TestPassedPartCountsOnlyForItsCleanCommit(t *testing.T) {
	t.Setenv("GOCAP_TAGS", "")
	c := scratchCheckout{t, t.TempDir()}
	c.must(os.Unsetenv("GOCAP_TAGS"))
	c.must(os.Mkdir(filepath.Join(c.root, "bin"), 0o700))
	c.git("init")
	c.write(".gitignore", "/bin/")
	c.commit()
	want := func(when, args, part string, passed bool) {
		t.Helper()
		if c.record(args).has(part) != passed {
			t.Errorf("%s, %s counts %s as passed: %t", when, args, part, !passed)
		}
	}

	c.must(c.record("-part bus -v").add(t.Context(), "bus"))
	c.must(c.record("-part engine -count=0").add(t.Context(), "engine"))
	want("after its run", "-full", "bus", true)
	want("after its run", "-full -race", "bus", false)
	want("after a run with a flag", "-full", "engine", false)

	running := c.record("-part storages")
	c.write("new.go", "package main")
	c.must(running.add(t.Context(), "storages"))
	want("beside a new file", "-full", "bus", false)
	c.must(os.Remove(filepath.Join(c.root, "new.go")))
	want("after a change during its run", "-full", "storages", false)
	want("after the change was undone", "-full", "bus", true)

	c.write("new.go", "package main")
	c.commit()
	want("on another commit", "-full", "bus", false)
}

func TestOnlyTheWholeTierResumes(t *testing.T) {
	t.Parallel()
	for args, resumes := range map[string]bool{"-full": true, "-full -race": true, "-part bus engine": false, "-full ./cap": false} {
		if r, err := parse(strings.Fields(args), false); err != nil || r.resumes != resumes {
			t.Errorf("%s resumes: %t, with the error %v", args, r.resumes, err)
		}
	}
}

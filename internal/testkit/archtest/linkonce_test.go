package archtest

import (
	"os"
	"os/exec"
	"path/filepath"
	"runtime"
	"strings"
	"testing"
)

// A stale binary would let the tests of changed code pass.
func TestLinkOnceReusesOnlyAnUnchangedBinary(t *testing.T) {
	t.Parallel()
	if runtime.GOOS == "windows" {
		t.Skip("the script needs a POSIX shell")
	}
	script := filepath.Join(moduleRoot(t), ".ci", "link-once")
	module, cache := t.TempDir(), t.TempDir()
	write := func(name, text string) {
		t.Helper()
		if err := os.WriteFile(filepath.Join(module, name), []byte(text), 0o600); err != nil {
			t.Fatal(err)
		}
	}
	// run checks the output of the package's test, and returns the cached binary.
	run := func(want string, flags ...string) os.FileInfo {
		t.Helper()
		args := append([]string{"test", "-v", "-count=1", "-vet=off", "-ldflags=-s -w", `-toolexec="` + script + `"`}, flags...)
		cmd := exec.CommandContext(t.Context(), "go", args...) //nolint:gosec // the test's own arguments
		cmd.Dir, cmd.Env = module, append(os.Environ(), "GOWORK=off", "GOCAP_LINK_CACHE="+cache)
		if out, err := cmd.CombinedOutput(); err != nil || !strings.Contains(string(out), want) {
			t.Fatalf("want %q in the output: %v\n%s", want, err, out)
		}
		binaries, err := filepath.Glob(filepath.Join(cache, "*", "*"))
		if err != nil || len(binaries) != 1 {
			t.Fatalf("the cache has %q, want one binary: %v", binaries, err)
		}
		info, err := os.Stat(binaries[0])
		if err != nil {
			t.Fatal(err)
		}
		return info
	}
	write("go.mod", "module example.com/word\n\ngo 1.27\n")
	write("word_test.go", "package word\nimport \"testing\"\nfunc TestWord(t *testing.T) { t.Log(word) }\n")
	write("word.go", "package word\nvar word = \"first\"\n")
	if linked, reused := run("first"), run("first"); !linked.ModTime().Equal(reused.ModTime()) {
		t.Error("an unchanged package was linked again")
	}
	write("word.go", "package word\nvar word = \"second\"\n")
	run("second")
	run("third", "-ldflags=-s -w -X example.com/word.word=third")

	run("second", "-ldflags=-s -w -buildid=fixed")
	write("word.go", "package word\nvar word = \"fourth\"\n")
	run("fourth", "-ldflags=-s -w -buildid=fixed")
}

package upgrade

import (
	"crypto/rand"
	"crypto/sha256"
	"fmt"
	"io/fs"
	"os"
	"path/filepath"
	"runtime"
	"testing"
)

// build returns the service's program for the release. It keeps the latest one of each release in the user's cache folder.
func (r release) build(t *testing.T) string {
	t.Helper()
	cache, err := os.UserCacheDir()
	if err != nil {
		return r.compile(t)
	}
	folder := filepath.Join(cache, "gocap-releases", fmt.Sprintf("%s-pulsar-%t", r.commit, withPulsar))
	kept := filepath.Join(folder, r.inputDigest(t))
	if binary, err := os.ReadFile(kept); err == nil { //nolint:gosec // the path is the test's own
		program := filepath.Join(t.TempDir(), releasedFile) // a concurrent run may replace the kept one
		must(t, os.WriteFile(program, binary, 0o700))       //nolint:gosec // it is a program
		return program
	}
	program := r.compile(t)
	if err := keep(program, kept); err != nil {
		t.Logf("the next run builds the program again: %v", err)
	}
	return program
}

// inputDigest covers what a program is built from besides the release's commit.
func (r release) inputDigest(t *testing.T) string {
	t.Helper()
	inputs := fmt.Appendf(nil, "%s %s/%s %q", runtime.Version(), runtime.GOOS, runtime.GOARCH, r.mainSource())
	source := os.DirFS("service")
	must(t, fs.WalkDir(source, ".", func(name string, entry fs.DirEntry, err error) error {
		if err != nil || entry.IsDir() {
			return err
		}
		text, err := fs.ReadFile(source, name)
		inputs = fmt.Appendf(inputs, " %q %q", name, text)
		return err
	}))
	return fmt.Sprintf("%x", sha256.Sum256(inputs))
}

// keep makes a copy of a program the only file of its folder. The rename keeps half a file from being used.
func keep(program, as string) error {
	binary, err := os.ReadFile(program) //nolint:gosec // the test has built it
	if err != nil {
		return err
	}
	folder := filepath.Dir(as)
	if err := os.RemoveAll(folder); err != nil {
		return err
	}
	if err := os.MkdirAll(folder, 0o700); err != nil {
		return err
	}
	partial := filepath.Join(folder, rand.Text())
	if err := os.WriteFile(partial, binary, 0o600); err != nil { //nolint:gosec // the path is the test's own
		return err
	}
	return os.Rename(partial, as)
}

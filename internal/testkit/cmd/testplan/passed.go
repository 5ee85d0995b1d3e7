package main

import (
	"context"
	"errors"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
)

// passFile has a line for each part that has passed on a clean commit.
const passFile = "bin/passed-parts"

// passRecord is that file, for the commit and the request of one run. The zero value has no part, and records none.
type passRecord struct {
	root   string
	commit string
	race   bool
}

// openPassRecord returns the zero value if the checkout has changes, or if the run may leave out some tests of a part.
func openPassRecord(ctx context.Context, root string, r request) passRecord {
	_, setsTags := os.LookupEnv("GOCAP_TAGS")
	hasFlags := slices.ContainsFunc(r.flags, func(flag string) bool { return flag != "-v" })
	if len(r.parts) == 0 || setsTags || hasFlags {
		return passRecord{}
	}
	return passRecord{root: root, commit: cleanCommit(ctx, root), race: r.race}
}

// cleanCommit returns the commit of a checkout. It returns "" if a file differs from it or is new, and outside a checkout.
func cleanCommit(ctx context.Context, root string) string {
	git := func(args ...string) (string, error) {
		cmd := exec.CommandContext(ctx, "git", args...) //nolint:gosec // the fixed arguments below
		cmd.Dir = root
		out, err := cmd.Output()
		return strings.TrimSpace(string(out)), err
	}
	if changes, err := git("status", "--porcelain", "--untracked-files=normal"); err != nil || changes != "" {
		return ""
	}
	commit, err := git("rev-parse", "HEAD")
	if err != nil {
		return ""
	}
	return commit
}

func (p passRecord) line(part string) string {
	if p.race {
		return p.commit + " " + part + " -race"
	}
	return p.commit + " " + part
}

func (p passRecord) has(part string) bool {
	text, _ := os.ReadFile(filepath.Join(p.root, passFile)) // without the file, no part has passed
	return p.commit != "" && slices.Contains(strings.Split(string(text), "\n"), p.line(part))
}

// add records a part that has passed, unless the checkout has changed while it ran.
func (p passRecord) add(ctx context.Context, part string) error {
	if p.commit == "" || cleanCommit(ctx, p.root) != p.commit {
		return nil
	}
	f, err := os.OpenFile(filepath.Join(p.root, passFile), os.O_APPEND|os.O_CREATE|os.O_WRONLY, 0o600)
	if err != nil {
		return err
	}
	_, err = f.WriteString(p.line(part) + "\n")
	return errors.Join(err, f.Close())
}

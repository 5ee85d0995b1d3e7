package testenv

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
)

// condaPrefix is the link to the installation of a conda-forge package, given as name=version.
func condaPrefix(spec string) (string, error) {
	cache, err := os.UserCacheDir()
	return filepath.Join(cache, "gocap-conda", strings.ReplaceAll(spec, "=", "-")), err
}

// condaProgram is a program that InstallConda may have installed.
func condaProgram(name, spec string) []program {
	prefix, err := condaPrefix(spec)
	if err != nil {
		return []program{{name, nil}}
	}
	return []program{{name, []string{filepath.Join(prefix, "bin")}}}
}

// InstallConda installs the package Conda with micromamba, into the user's cache folder.
func (k Kind) InstallConda(ctx context.Context) error {
	micromamba, err := exec.LookPath("micromamba")
	if err != nil {
		return err
	}
	link, err := condaPrefix(k.Conda)
	if err != nil {
		return err
	}
	if err := os.MkdirAll(filepath.Dir(link), 0o750); err != nil {
		return err
	}
	work, err := os.MkdirTemp(filepath.Dir(link), "install-")
	if err != nil {
		return err
	}
	fmt.Fprintln(os.Stderr, "testenv: installing", k.Conda, "from conda-forge to", link)
	prefix := filepath.Join(work, "prefix")
	//nolint:gosec // names of our own
	cmd := exec.CommandContext(ctx, micromamba, "create", "--yes", "--quiet", "--prefix", prefix, "--override-channels", "--channel", "conda-forge", k.Conda)
	if out, err := cmd.CombinedOutput(); err != nil {
		return errors.Join(fmt.Errorf("micromamba create %s: %w\n%s", k.Conda, err, out), os.RemoveAll(work))
	}
	// An installation cannot be moved, so the link makes it appear complete. Creating the link
	// fails if another process was first.
	if err := os.Symlink(prefix, link); err != nil {
		_, missing := k.Binaries()
		return errors.Join(missing, os.RemoveAll(work))
	}
	return nil
}

// installation says, after the word "install", what provides the server's programs.
func (k Kind) installation() string {
	if k.Conda != "" {
		return "micromamba (test.sh then gets " + k.Conda + " from conda-forge)"
	}
	return "the package " + k.Package
}

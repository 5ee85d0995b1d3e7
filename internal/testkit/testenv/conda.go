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

const postgresSpec = "postgresql=18.6"

// condaPrefix is the link to the installation of a conda-forge package, given as name=version.
func condaPrefix(spec string) (string, error) {
	cache, err := os.UserCacheDir()
	if spec == postgresSpec && os.Geteuid() == 0 {
		cache = "/var/cache" // PostgreSQL runs as another user, who cannot read root's folder
		err = nil
	}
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
	_, err := installConda(ctx, k.Conda)
	return err
}

// installConda returns the prefix of a package, which it installs unless that has been done.
func installConda(ctx context.Context, spec string) (string, error) {
	link, err := condaPrefix(spec)
	if err != nil {
		return "", err
	}
	if _, err := os.Stat(link); err == nil {
		return link, nil
	}
	micromamba, err := exec.LookPath("micromamba")
	if err != nil {
		return "", err
	}
	if err := os.MkdirAll(filepath.Dir(link), 0o755); err != nil { //nolint:gosec // a server may run as another user
		return "", err
	}
	work, err := os.MkdirTemp(filepath.Dir(link), "install-")
	if err == nil {
		err = os.Chmod(work, 0o755) //nolint:gosec // likewise
	}
	if err != nil {
		return "", err
	}
	fmt.Fprintln(os.Stderr, "testenv: installing", spec, "from conda-forge to", link)
	prefix := filepath.Join(work, "prefix")
	//nolint:gosec // names of our own
	cmd := exec.CommandContext(ctx, micromamba, "create", "--yes", "--quiet", "--prefix", prefix, "--override-channels", "--channel", "conda-forge", spec)
	if out, err := cmd.CombinedOutput(); err != nil {
		return "", errors.Join(fmt.Errorf("micromamba create %s: %w\n%s", spec, err, out), os.RemoveAll(work))
	}
	// An installation cannot be moved, so the link makes it appear complete. Creating the link
	// fails if another process was first.
	if err := os.Symlink(prefix, link); err != nil {
		_, missing := os.Stat(link)
		return link, errors.Join(missing, os.RemoveAll(work))
	}
	return link, nil
}

// installation says, after the word "install", what provides the server's programs.
func (k Kind) installation() string {
	if k.Conda != "" {
		return "micromamba (test.sh then gets " + k.Conda + " from conda-forge)"
	}
	return "the package " + k.Package
}

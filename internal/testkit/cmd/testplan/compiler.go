package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"strings"
)

const noCCompiler = "no C compiler for the race detector and mattn/go-sqlite3: install gcc and the C library's headers"

// provideCCompiler installs one on Debian as root. Without one, tests are skipped, which is an error in CI.
func provideCCompiler(ctx context.Context, skips skipLog) (provided bool, _ error) {
	if hasCCompiler(ctx) {
		return true, nil
	}
	if _, err := os.Stat("/etc/debian_version"); err == nil && os.Geteuid() == 0 {
		fmt.Println("test.sh: installing a C compiler")
		if aptGet(ctx, "update", "-qq") && aptGet(ctx, "install", "-y", "-qq", "--no-install-recommends", "gcc", "libc6-dev") && hasCCompiler(ctx) {
			return true, nil
		}
	}
	if os.Getenv("CI") != "" {
		return false, errors.New(noCCompiler)
	}
	return false, skips.add(noCCompiler)
}

// hasCCompiler also needs the headers of the C library, as cgo does.
func hasCCompiler(ctx context.Context) bool {
	cc, err := exec.CommandContext(ctx, "go", "env", "CC").Output()
	args := append(strings.Fields(string(cc)), "-x", "c", "-o", os.DevNull, "-")
	compile := exec.CommandContext(ctx, args[0], args[1:]...) //nolint:gosec // the compiler that go uses
	compile.Stdin = strings.NewReader("#include <stdlib.h>\nint main(void) { return 0; }\n")
	return err == nil && compile.Run() == nil
}

func aptGet(ctx context.Context, args ...string) (ok bool) {
	cmd := newCmd(ctx, append([]string{"apt-get"}, args...)...)
	cmd.Stdin = nil
	cmd.Env = append(cmd.Environ(), "DEBIAN_FRONTEND=noninteractive")
	return cmd.Run() == nil
}

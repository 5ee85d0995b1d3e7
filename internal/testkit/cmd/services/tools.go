package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"

	"github.com/capbus/gocap/internal/testkit/testenv"
)

// installTools installs the missing tools one by one, so that a package that this
// system lacks does not hold up the others. After a failure, the tests that need the
// tool report it.
func installTools(ctx context.Context, tools []testenv.Tool, install func(context.Context, testenv.Tool) error) {
	for _, tool := range tools {
		if _, err := tool.Path(); err == nil {
			continue
		}
		if err := install(ctx, tool); err != nil {
			logf("%s is missing, so its tests are skipped; install the package %s (%v)", tool.Name, tool.Package, err)
		}
	}
}

// installDebianTool installs a tool's package. If that adds a system service, the
// service is neither started now nor at the next boot.
func installDebianTool(ctx context.Context, tool testenv.Tool) error {
	hasService := func() bool {
		_, err := os.Stat(filepath.Join("/etc/init.d", tool.Service))
		return tool.Service != "" && err == nil
	}
	existed := hasService()
	if err := installDebian(ctx, []string{tool.Package}); err != nil {
		return err
	}
	if existed || !hasService() {
		return nil
	}
	// update-rc.d also disables the systemd unit.
	out, err := exec.CommandContext(ctx, "update-rc.d", tool.Service, "disable").CombinedOutput() //nolint:gosec // a name from testenv.Tools
	if err != nil {
		return fmt.Errorf("disable the service %s: %w\n%s", tool.Service, err, out)
	}
	return nil
}

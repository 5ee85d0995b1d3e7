package main

import (
	"context"
	"os"
	"path/filepath"
	"slices"
	"strings"
	"testing"

	"github.com/capbus/gocap/internal/testkit/testenv"
)

func TestOnlyMissingToolsAreInstalled(t *testing.T) {
	t.Parallel()
	dir := t.TempDir()
	server, client := filepath.Join(dir, "server"), filepath.Join(dir, "client")
	tools := []testenv.Tool{
		{Name: filepath.Join(dir, "shell"), Aliases: []string{"sh"}, Package: "present"},
		{Name: filepath.Join(dir, "browser"), Package: "unavailable"},
		{Name: server, Package: "both"},
		{Name: client, Package: "both"},
	}
	var tried []string
	installTools(t.Context(), tools, func(_ context.Context, tool testenv.Tool) error {
		if tried = append(tried, tool.Package); tool.Package == "unavailable" {
			return errNot
		}
		if err := os.WriteFile(server, nil, 0o700); err != nil { //nolint:gosec // a program
			return err
		}
		return os.Link(server, client)
	})
	if want := []string{"unavailable", "both"}; !slices.Equal(tried, want) {
		t.Errorf("installed %v, want %v", tried, want)
	}
	if _, err := tools[1].Path(); err == nil || !strings.Contains(err.Error(), "apt-get install unavailable") {
		t.Errorf("the error for a missing tool lacks the remedy: %v", err)
	}
}

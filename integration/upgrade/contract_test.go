package upgrade

import (
	"encoding/json"
	"path/filepath"
	"strings"
	"testing"

	"github.com/capbus/gocap/integration/upgrade/service"
	"github.com/capbus/gocap/integration/upgrade/service/format7"
)

// wantContractFailure runs a contract test, which must fail with a text that contains part, or pass if that is empty.
func (in *instance) wantContractFailure(part, op string, args ...string) {
	in.t.Helper()
	var failure string
	must(in.t, json.Unmarshal(in.send(service.Command{Op: op, Args: args}).State, &failure))
	if !strings.Contains(failure, part) || part == "" && failure != "" {
		in.t.Errorf("%s: %s %q has the failure %q, want %q", in.name, op, args, failure, part)
	}
}

// testContractFiles checks that the files of one version are current for the other, which still finds a renamed field.
func testContractFiles(t *testing.T, d *deployment, writerProgram, readerProgram string) {
	t.Helper()
	file, renamed := filepath.Join(t.TempDir(), "service.json"), filepath.Join(t.TempDir(), "renamed.json")
	writer := start(t, writerProgram, "writer", d.cfg)
	writer.wantContractFailure("", "keep contract", file, "update", "")
	writer.wantContractFailure("", "keep contract", renamed, "update", format7.Renamed)
	writer.stop()

	reader := start(t, readerProgram, "reader", d.cfg)
	reader.wantContractFailure("", "keep contract", file, "", "")
	reader.wantContractFailure("can break a reader", "keep contract", file, "", format7.Renamed)
	reader.wantContractFailure("", "check contracts", file)
	reader.wantContractFailure("Name", "check contracts", file, renamed)
	reader.stop()
}

// testNamedContractFiles is testContractFiles for a service whose DefaultGroupName is the files' title.
func testNamedContractFiles(t *testing.T, d *deployment, writerProgram, readerProgram string) {
	t.Helper()
	d.cfg.DefaultGroup = "billing"
	testContractFiles(t, d, writerProgram, readerProgram)
}

package testenv

import (
	"os/exec"
	"strings"
	"testing"
)

func TestMissingProgramsAreNamed(t *testing.T) {
	t.Setenv("PATH", t.TempDir())
	for _, k := range Kinds() {
		t.Setenv(k.BinFolder, t.TempDir())
		_, err := k.Binaries()
		if err == nil || !strings.Contains(err.Error(), k.programs[0].name) || !strings.Contains(err.Error(), k.BinFolder) {
			t.Errorf("%s: %v", k.Name, err)
		}
	}
	if _, err := exec.LookPath("docker"); err == nil {
		t.Error("docker is in an empty PATH")
	}
	if err := ComposeAnswers(); err == nil {
		t.Error("docker compose works without docker")
	}
}

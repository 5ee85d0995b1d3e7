package metadata_test

import (
	"strings"
	"testing"

	"github.com/capbus/gocap/internal/metadata"
	"github.com/capbus/gocap/storage"
)

func TestRejectionSurvivesTheStorage(t *testing.T) {
	t.Parallel()
	for text, want := range map[string]string{
		"":                              "",
		"declined":                      "declined",
		"two\nlines\n":                  "two\nlines\n",
		"nul\x00":                       "nul\uFFFD",
		"a" + strings.Repeat("é", 5000): "a" + strings.Repeat("é", 2045),
	} {
		stored := storage.CleanError(metadata.MarkRejected(text))
		if got := metadata.ErrorText(stored); !metadata.IsRejected(stored) || got != want {
			t.Errorf("%.20q is read as %.20q of %d bytes, rejected: %t", text, got, len(got), metadata.IsRejected(stored))
		}
	}
}

func TestStoredMarkOfARejection(t *testing.T) {
	t.Parallel()
	const stored = "declined\t\n\t\n"
	if got := metadata.MarkRejected("declined"); got != stored {
		t.Errorf("a rejection is stored as %q", got)
	}
	if got := metadata.MarkNotRejected(stored); got != "declined" {
		t.Errorf("another error that ends like the mark is stored as %q", got)
	}
}

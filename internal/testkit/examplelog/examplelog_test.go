package examplelog

import (
	"bytes"
	"log/slog"
	"strings"
	"testing"
)

func TestOnlyUnintendedWarningsAreReturned(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		line string
		want bool
	}{
		"text handler":    {`time=2026-01-02T03:04:05Z level=WARN msg="handlers of different groups name the same order"`, true},
		"default handler": {`2026/01/02 03:04:05 ERROR handler failed permanently err="no such table: releases"`, true},
		"wrong setting":   {`2026/01/02 03:04:05 WARN unsafe risk="transactions can fail with \"database is locked\"; set busy_timeout"`, true},
		"information":     {`2026/01/02 03:04:05 INFO bus started`, false},
		"intended":        {`2026/01/02 03:04:05 WARN message not handled, trying again err="on purpose"`, false},
		"slow machine":    {`2026/01/02 03:04:05 WARN message not handled, trying again err="context deadline exceeded"`, false},
	} {
		if got := Unintended(bytes.NewBufferString(c.line), "on purpose"); (got == c.line) != c.want {
			t.Errorf("%s: got %q", name, got)
		}
	}
}

func TestCaptureSeesTheDefaultLogger(t *testing.T) {
	t.Parallel()
	logged := Capture()
	slog.Warn("a mistake")
	if got := Unintended(logged); !strings.Contains(got, "a mistake") {
		t.Errorf("got %q", got)
	}
}

// Package examplelog lets the test of an example check that the example logs only the warnings
// and errors that it means to show.
package examplelog

import (
	"fmt"
	"io"
	"log"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
)

// warning matches a warning or an error of slog's default handler or its text handler.
var warning = regexp.MustCompile(`(\d\d:\d\d:\d\d | level=)(WARN|ERROR) `)

// environmental matches the warnings that a correct program can get from the machine that tests it.
var environmental = regexp.MustCompile(strings.Join([]string{
	// The test servers give up durability for speed, and other tests keep transactions open on them.
	`can lose commits in a crash`,
	`an old snapshot`,

	// On a slow machine, calls time out and are repeated, and leases expire.
	` (err|risk)=.*(deadline exceeded|context canceled|\btimeout\b|timed out|database is locked[^\\]|\blease\b)`, // advice quotes the error, or names a setting such as busy_timeout
	`failed; retrying`,
	`(heartbeat not written|outcomes not stored|no inbox transaction|receiving interrupted), trying again`,
	`broker unavailable`,
	`cannot be read; trying again`,
	`session interrupted; rejoining`,
	`lease lost`,
	`leases have repeatedly expired`,
	`no longer owns the message`,
	`engine stalled`,

	// These depend on how long something has waited.
	`no bus serves the subscriptions of cap.Subscribe yet`,
	`wait for database connections`,
	`wait for the long handlers`,
	`has a backlog while this process uses little CPU`,
	`most attempts of a subscription fail`, // the failures themselves are logged too
	`has outlived its timeout`,
	`has run for longer than StallTimeout`,

	// These depend on the moment at which the test stops the program.
	`stopping before the outbox is drained`,
	`stops while messages wait in the inbox`,
}, "|"))

//nolint:gochecknoglobals // the default logger belongs to the whole process
var captured = sync.OnceValue(func() *Buffer {
	output := new(Buffer)
	log.SetOutput(io.MultiWriter(output, log.Writer()))
	return output
})

// Capture returns a growing copy of the default logger's output. All tests of a package share
// that copy, which begins at the first call.
func Capture() fmt.Stringer { return captured() }

// Check fails the test at its end if output has an unintended warning. Call Check before you
// register the clean-up that stops the example, so that the stop is checked too.
func Check(tb testing.TB, output fmt.Stringer, intended ...string) {
	tb.Helper()
	tb.Cleanup(func() {
		if lines := Unintended(output, intended...); lines != "" {
			tb.Errorf("the example logs warnings that it does not mean to show:\n%s", lines)
		}
	})
}

// Unintended returns the warnings and errors in output that contain none of the intended texts,
// and that a slow machine or a test server cannot have caused.
func Unintended(output fmt.Stringer, intended ...string) string {
	var found strings.Builder
	for line := range strings.Lines(output.String()) {
		isIntended := slices.ContainsFunc(intended, func(text string) bool { return strings.Contains(line, text) })
		if warning.MatchString(line) && !isIntended && !environmental.MatchString(line) {
			found.WriteString(line)
		}
	}
	return found.String()
}

// Buffer can be read while the logger writes to it.
type Buffer struct {
	mu   sync.Mutex
	text strings.Builder
}

func (b *Buffer) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.text.Write(p)
}

func (b *Buffer) String() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.text.String()
}

package main

import (
	"bytes"
	"fmt"
	"io"
	"regexp"
	"strings"
	"time"
)

var noise = regexp.MustCompile(`^(=== (RUN|PAUSE|CONT)| +--- (PASS|SKIP):|\? )`)

// progress takes the output of go test -v. It prints a line for each package, the output of those that fail, and the counts.
type progress struct {
	out   io.Writer
	of    string // follows the number of a package
	begun time.Time

	partial []byte          // an unfinished line
	pending strings.Builder // the output of the current package

	finished, passed, failed, skipped int
	failedPackages                    []string
}

// newProgress takes the number of packages, or 0 if that is unknown.
func newProgress(out io.Writer, packages int) *progress {
	p := &progress{out: out, begun: time.Now()}
	if packages > 0 {
		p.of = fmt.Sprintf(" of %d", packages)
	}
	return p
}

func (p *progress) Write(data []byte) (int, error) {
	p.partial = append(p.partial, data...)
	complete := bytes.LastIndexByte(p.partial, '\n') + 1
	for line := range strings.Lines(string(p.partial[:complete])) {
		p.take(line)
	}
	p.partial = p.partial[complete:]
	return len(data), nil
}

func (p *progress) take(line string) {
	switch {
	case noise.MatchString(line):
	case strings.HasPrefix(line, "--- PASS:"):
		p.passed++
	case strings.HasPrefix(line, "--- SKIP:"):
		p.skipped++
	case strings.HasPrefix(line, "--- FAIL:"):
		p.failed++
		p.pending.WriteString(line)
	case strings.HasPrefix(line, "FAIL\t"):
		p.printf("%s", &p.pending)
		p.failedPackages = append(p.failedPackages, line)
		p.endPackage(line)
	case strings.HasPrefix(line, "ok  "):
		p.endPackage(line)
	default:
		p.pending.WriteString(line)
	}
}

func (p *progress) endPackage(line string) {
	p.finished++
	p.pending.Reset()
	p.printf("[%d%s, %d s] %s", p.finished, p.of, int(time.Since(p.begun).Seconds()), line)
}

func (p *progress) finish() {
	p.printf("%s%stest.sh: %d tests passed, %d failed, %d skipped\n", &p.pending, p.partial, p.passed, p.failed, p.skipped)
	if n := len(p.failedPackages); n > 0 { // a build error, a crash or a timeout need not fail any test
		p.printf("test.sh: %d of %d packages failed:\n%s", n, p.finished, strings.Join(p.failedPackages, ""))
	}
}

func (p *progress) printf(format string, args ...any) {
	_, _ = fmt.Fprintf(p.out, format, args...) // there is nowhere else to report it
}

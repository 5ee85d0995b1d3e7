package testrig

import (
	"bytes"
	"log/slog"
	"slices"
	"strings"
	"sync"
)

// LockedBuffer collects log output from several goroutines.
type LockedBuffer struct {
	mu  sync.Mutex
	buf bytes.Buffer
}

func (b *LockedBuffer) Write(p []byte) (int, error) {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.buf.Write(p)
}

func (b *LockedBuffer) String() string {
	b.mu.Lock()
	defer b.mu.Unlock()
	return b.buf.String()
}

// Logger returns a logger that writes to the buffer.
func (b *LockedBuffer) Logger() *slog.Logger { return slog.New(slog.NewTextHandler(b, nil)) }

// Has reports whether one line of the buffer contains all parts.
func (b *LockedBuffer) Has(parts ...string) bool {
	return AnyHas(strings.Split(b.String(), "\n"), parts...)
}

// AnyHas reports whether one of the lines contains all parts.
func AnyHas(lines []string, parts ...string) bool {
	return slices.ContainsFunc(lines, func(line string) bool {
		return !slices.ContainsFunc(parts, func(part string) bool { return !strings.Contains(line, part) })
	})
}

// Package callsite finds the application's lines in a call stack, so that a warning can name them. It also reads
// which goroutine makes a call.
package callsite

import (
	"context"
	"fmt"
	"log/slog"
	"runtime"
	"slices"
	"strings"

	"github.com/capbus/gocap/internal/diag/advice"
)

// maxLines leaves room for the frames of a library that isLibrary does not know.
const maxLines = 12

const unknownLine = "unknown"

// Stack is a call stack. It is comparable.
type Stack [64]uintptr

// Capture returns the stack of its caller.
func Capture() (s Stack) {
	runtime.Callers(2, s[:])
	return s
}

// Warn logs msg with the attributes "caller" and "stack". It logs once for each path through the application's
// code, up to the limit of notes, because the innermost line may be a helper that the whole service shares.
func Warn(ctx context.Context, notes *advice.Notes, msg string, attrs ...slog.Attr) {
	stack := Capture()
	lines := stack.lines()
	site := []slog.Attr{slog.String("caller", lines[0]), slog.String("stack", strings.Join(lines, " < "))}
	notes.LogOnce(ctx, msg, append(site, attrs...)...)
}

// Caller returns the innermost line of the application.
func (s *Stack) Caller() string { return s.lines()[0] }

// Line returns the innermost line of the application, and reports whether the stack has one.
func (s *Stack) Line() (line string, known bool) {
	line = s.Caller()
	return line, line != unknownLine
}

// lines returns the application's lines, innermost first. The result is never empty.
func (s *Stack) lines() []string {
	var lines []string
	frames := runtime.CallersFrames(s[:])
	for more := true; more && len(lines) < maxLines; {
		var frame runtime.Frame
		frame, more = frames.Next()
		if frame.Function != "" && !isLibrary(frame) && !isGenerated(frame.File) {
			lines = append(lines, fmt.Sprintf("%s:%d", frame.File, frame.Line))
		}
	}
	if len(lines) == 0 {
		return []string{unknownLine}
	}
	return lines
}

func isLibrary(frame runtime.Frame) bool {
	if name, ours := strings.CutPrefix(frame.Function, "github.com/capbus/gocap/"); ours {
		return !strings.HasSuffix(frame.File, "_test.go") && !strings.HasPrefix(name, "examples/")
	}
	return hasAnyPrefix(frame.Function,
		"runtime.", "reflect.", "sync.", "testing.", "net/http.", "database/sql.",
		"gorm.io/", "xorm.io/", "entgo.io/", "github.com/jackc/", "github.com/jmoiron/sqlx", "github.com/uptrace/bun",
		"github.com/zeromicro/go-zero/", "github.com/gogf/gf/", "github.com/go-kratos/kratos/", "github.com/gin-gonic/", "github.com/gofiber/")
}

// isGenerated recognizes the files of goctl, gorm/gen and sqlc.
func isGenerated(file string) bool {
	suffixes := []string{"_gen.go", ".gen.go", "/gen.go", ".sql.go"}
	return slices.ContainsFunc(suffixes, func(suffix string) bool { return strings.HasSuffix(file, suffix) })
}

func hasAnyPrefix(name string, prefixes ...string) bool {
	return slices.ContainsFunc(prefixes, func(prefix string) bool { return strings.HasPrefix(name, prefix) })
}

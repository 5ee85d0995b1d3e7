package callsite

import (
	"bytes"
	"fmt"
	"log/slog"
	"runtime"
	"strings"
	"testing"

	"github.com/capbus/gocap/internal/diag/advice"
)

func TestWarnLogsOnceForEachCallerOfASharedHelper(t *testing.T) {
	t.Parallel()
	var log bytes.Buffer
	notes := &advice.Notes{Log: slog.New(slog.NewTextHandler(&log, nil))}
	helper := func() { Warn(t.Context(), notes, "mistake") }
	_, file, line, _ := runtime.Caller(0)
	for range 3 {
		helper()
		helper()
	}
	if n := strings.Count(log.String(), "mistake"); n != 2 {
		t.Errorf("%d warnings, want 2:\n%s", n, &log)
	}
	for _, caller := range []int{line + 2, line + 3} {
		want := fmt.Sprintf(`stack="%s:%d < %[1]s:%[3]d"`, file, line-1, caller)
		if !strings.Contains(log.String(), want) {
			t.Errorf("the log lacks %s:\n%s", want, &log)
		}
	}
}

func TestWarnIsBounded(t *testing.T) {
	t.Parallel()
	var log bytes.Buffer
	notes := &advice.Notes{Log: slog.New(slog.NewTextHandler(&log, nil))}
	var branch func(depth int)
	branch = func(depth int) {
		if depth == 0 {
			Warn(t.Context(), notes, "mistake")
			return
		}
		branch(depth - 1)
		branch(depth - 1)
	}
	branch(8)
	if n := strings.Count(log.String(), "mistake"); n != 100 {
		t.Errorf("%d warnings for 256 call paths, want 100", n)
	}
}

func TestFramesOfTheApplication(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		function, file string
		want           bool
	}{
		{"main.pay", "shop/main.go", true},
		{"shop/oxygen.Order", "shop/oxygen/oxygen.go", true},
		{"shop/model.(*defaultModel).Insert", "shop/model/ordermodel_gen.go", false},
		{"shop/query.orderDo.Create", "shop/query/orders.gen.go", false},
		{"shop/query.(*Query).Transaction", "shop/query/gen.go", false},
		{"xorm.io/xorm.(*Session).Insert", "xorm.io/xorm/session_insert.go", false},
		{"github.com/capbus/gocap/internal/sqltx/tx/txsession.Scope.Run", "scope.go", false},
		{"github.com/capbus/gocap/storage/gormstore.Handle[...].func1", "handle.go", false},
	} {
		frame := runtime.Frame{Function: c.function, File: c.file}
		if got := !isLibrary(frame) && !isGenerated(c.file); got != c.want {
			t.Errorf("%s is the application's: %v, want %v", c.function, got, c.want)
		}
	}
}

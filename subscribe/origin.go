package subscribe

import (
	"encoding/hex"
	"fmt"
	"reflect"
	"runtime"
	"strings"

	"github.com/capbus/gocap/internal/message/ids"
)

// callSite returns the caller outside this package and cap, or the zero Frame.
func callSite() runtime.Frame {
	pcs := make([]uintptr, 16)
	frames := runtime.CallersFrames(pcs[:runtime.Callers(3, pcs)])
	for {
		f, more := frames.Next()
		ours := strings.HasPrefix(f.Function, "github.com/capbus/gocap/subscribe.") ||
			strings.HasPrefix(f.Function, "github.com/capbus/gocap/cap.")
		if f.File != "" && !ours {
			return f
		}
		if !more {
			return runtime.Frame{}
		}
	}
}

// position returns the file and line of a frame, or "".
func position(f runtime.Frame) string {
	if f.File == "" {
		return ""
	}
	return fmt.Sprintf("%s:%d", f.File, f.Line)
}

// codeOf returns a digest of the names of a handler and of the function that subscribes it. It tells
// two roles of a program from two releases of one role.
func codeOf(handler any, site runtime.Frame) string {
	name := runtime.FuncForPC(reflect.ValueOf(handler).Pointer()).Name()
	digest := ids.Derived(name, site.Function)
	return hex.EncodeToString(digest[:])
}

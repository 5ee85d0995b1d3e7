package consumer

import (
	"runtime/debug"
	"strings"
)

// FormerDefaultGroup returns the group that releases up to 0.11.0 gave a program without DefaultGroupName, or "".
// The broker and the inbox of a deployed service still have that name.
func FormerDefaultGroup() string {
	info, ok := debug.ReadBuildInfo()
	if !ok || info.Path == "" || info.Path == "command-line-arguments" {
		return ""
	}
	return "cap.queue." + strings.TrimSuffix(info.Path, ".test")
}

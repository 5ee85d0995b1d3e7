package wire

import "strings"

// HeaderReplayFor restricts a replayed message to one group. Its value is the message's id, a space
// and the group. The id keeps it from applying to a message that has copied the headers.
const HeaderReplayFor = "cap-replay-for"

// ReplayFor returns the value of HeaderReplayFor.
func ReplayFor(id, group string) string { return id + " " + group }

// ExcludesGroup reports whether a message was replayed for another group.
func ExcludesGroup(id string, headers map[string]string, group string) bool {
	value, ok := headers[HeaderReplayFor]
	return ok && strings.HasPrefix(value, id+" ") && value != ReplayFor(id, group)
}

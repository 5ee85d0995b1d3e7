package wire

import "strings"

// HeaderReplayFor marks a message that an operator has sent again. Its value is the message's id. A space and a group
// follow if it is only for that one. The id keeps it from applying to a message that has copied the headers.
const HeaderReplayFor = "cap-replay-for"

// ReplayFor returns the value of HeaderReplayFor.
func ReplayFor(id, group string) string { return id + " " + group }

// ExcludesGroup reports whether a message was replayed for another group.
func ExcludesGroup(id string, headers map[string]string, group string) bool {
	value, ok := headers[HeaderReplayFor]
	return ok && strings.HasPrefix(value, id+" ") && value != ReplayFor(id, group)
}

// IsResent reports whether an operator has sent a message again.
func IsResent(id string, headers map[string]string) bool {
	value, ok := headers[HeaderReplayFor]
	return ok && (value == id || strings.HasPrefix(value, id+" "))
}

package cap

import (
	"slices"
	"strconv"

	"github.com/capbus/gocap/internal/message/ids"
	"github.com/capbus/gocap/storage"
)

// IDFor derives a message id for [WithID] from text, such as an order's number or a request's
// idempotency key. The same arguments give the same id in every process and every release, so a
// second Publish returns [ErrDuplicate] while the outbox has the first message; see [WithID]. After that,
// other services drop the second message for as long as their inbox has the first. Where the first has
// failed permanently, the second takes its place and runs.
//
// An id is unique in the whole outbox, whatever a message's topic or tenant is. So pass the topic on
// which you publish, and add the tenant or the user as a part unless the text is unique without it.
// A part may have any bytes and length. Parts are not concatenated: ("ab", "c") differs from ("a", "bc").
//
// If there is no part, or an argument is empty, IDFor returns "", which makes Publish fail. Otherwise all
// requests that lack their key would count as duplicates of the first.
//
// The id is a UUID of version 8. It does not sort by time, and whoever knows the text can compute it.
func IDFor(topic string, parts ...string) string {
	if topic == "" || len(parts) == 0 || slices.Contains(parts, "") {
		return ""
	}
	// The fields and their order must never change. The lengths keep parts with NUL apart.
	fields := []string{"text"}
	for _, text := range append([]string{topic}, parts...) {
		fields = append(fields, strconv.Itoa(len(text)), text)
	}
	return storage.ID(ids.Derived(fields...)).String()
}

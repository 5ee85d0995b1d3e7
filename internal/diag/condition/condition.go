// Package condition names the health notes whose details differ between instances. The code that writes such a
// note and the dashboard share these names. They are part of an instance's stored report, so they must not change.
package condition

import "strings"

// The headings of the notes. A note consists of its heading, a colon and the details.
const (
	Backlog      = "a subscription has a backlog while this process uses little CPU"
	Starved      = "messages wait for the long handlers of other subscriptions"
	Conflicts    = "handlers lose much of their time to deadlocks or other conflicts"
	Overrun      = "a handler has outlived its timeout"
	Expiring     = "the messages of a subscription keep expiring"
	Failing      = "most attempts of a subscription fail"
	PoolShort    = "handlers wait for database connections"
	PoolCrowded  = "requests and messages wait for database connections"
	LeasesExpire = "leases have repeatedly expired while heartbeats got no reply and handlers had open transactions"
)

// Of returns the heading of a note, or "" if it has none of these.
func Of(note string) string {
	switch heading, _, _ := strings.Cut(note, ": "); heading {
	case Backlog, Starved, Conflicts, Overrun, Expiring, Failing, PoolShort, PoolCrowded, LeasesExpire:
		return heading
	}
	return ""
}

// Subscription is how the details name the subscription that a note is about.
func Subscription(name, group string) string { return "subscription " + name + " of group " + group }

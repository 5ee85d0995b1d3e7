package processor

import "time"

const (
	// minLookahead is the least time before it is due at which a scan requests a waiting key.
	minLookahead = 10 * time.Second
	// skipPace is the interval of regular scans, as a multiple of their time for skipping keys.
	skipPace = 80
)

// keyCursor is the position of a scan in a queue. After a page in which most keys wait for long,
// it lets the storage skip such keys.
type keyCursor struct {
	after     string
	lookahead time.Duration
	skips     bool // the next page may skip keys
	failed    bool // a page that skips has failed, perhaps because it had too many keys to pass
	blocked   bool // most keys of the last page wait for another queue or key; see Order.blockedRest
	// A storage may return waiting keys anyway. Each such page is followed by more plain ones.
	misses, plain int
}

// newKeyCursor looks far enough ahead for a later scan to find each skipped key before it is due.
func newKeyCursor(l KeyLane, period time.Duration) *keyCursor {
	if l.Rare {
		period *= rarely
	}
	return &keyCursor{lookahead: max(minLookahead, 2*period)}
}

// dueWithin returns storage.HeadQuery.DueWithin for the next page.
func (c *keyCursor) dueWithin() time.Duration {
	if c.skips && !c.failed {
		return c.lookahead
	}
	return 0
}

// advance moves the cursor past a full page.
func (c *keyCursor) advance(found map[string]finding) {
	waiting := 0
	blocked := 0
	for key, f := range found {
		c.after = max(c.after, key)
		if f.dueIn > c.lookahead {
			waiting++
		}
		if f.what == behindSibling || f.what == behindKey {
			blocked++
		}
	}
	c.blocked = 2*blocked > len(found)
	switch most := 2*waiting > len(found); {
	case !c.skips:
		c.plain--
		c.skips = most && c.plain <= 0
	case most:
		c.misses++
		c.skips = false
		c.plain = c.misses
	}
}

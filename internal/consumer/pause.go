package consumer

import (
	"context"
	"fmt"
	"strings"
	"time"
)

// Pause stops a group's receiving and starts no more of its handlers, in this process
// only. Running handlers finish, and waiting rows return to the table.
func (c *Consumer) Pause(name string) error {
	g, err := c.named(name)
	if err != nil {
		return err
	}
	g.setPaused(&g.pause.local, true)
	g.releaseQueued()
	return nil
}

// Resume ends a pause. The caller should trigger a poll.
func (c *Consumer) Resume(name string) error {
	g, err := c.named(name)
	if err != nil {
		return err
	}
	g.setPaused(&g.pause.local, false)
	return nil
}

// SetOperatorPause sets or ends the pause that an operator has stored for one of Groups,
// and reports whether that is a change. It is independent of Pause and Resume.
func (c *Consumer) SetOperatorPause(name string, paused bool) bool {
	g := c.group(name)
	changed := g.setPaused(&g.pause.operator, paused)
	if changed && paused {
		g.releaseQueued()
	}
	if g.isPaused() { // also without a change, because an attempt may have been under way
		for _, rt := range g.routes {
			rt.releaseRetries()
		}
	}
	return changed
}

// named finds a group by its whole name, or by that without the prefix.
func (c *Consumer) named(name string) (*group, error) {
	if g := c.group(name); g != nil {
		return g, nil
	}
	if g := c.group(WithPrefix(c.cfg.GroupPrefix, name)); g != nil {
		return g, nil
	}
	all := "this bus serves none"
	if names := c.Groups(); len(names) > 0 {
		all = "there are " + strings.Join(names, ", ")
	}
	return nil, fmt.Errorf("no group %q: %s", name, all)
}

// active are the groups that are not paused.
func (c *Consumer) active() []string {
	var names []string
	for _, g := range c.groups {
		if !g.isPaused() {
			names = append(names, g.name)
		}
	}
	return names
}

// pausing is whether a group is paused. The group's mutex guards it.
type pausing struct {
	since   time.Time     // zero: it is not
	changed chan struct{} // closed at every change

	local, operator bool // who has paused it
}

// setPaused sets one of the causes of a pause, and reports whether that has changed.
func (g *group) setPaused(cause *bool, value bool) (changed bool) {
	g.mu.Lock()
	defer g.mu.Unlock()
	changed, *cause = *cause != value, value
	paused := g.pause.local || g.pause.operator
	if paused == !g.pause.since.IsZero() {
		return changed
	}
	g.pause.since, g.active = time.Time{}, time.Now()
	if paused {
		g.pause.since = time.Now()
	}
	close(g.pause.changed)
	g.pause.changed = make(chan struct{})
	g.free.Broadcast()
	return changed
}

func (g *group) isPaused() bool {
	paused, _ := g.pauseState()
	return paused
}

func (g *group) pauseState() (paused bool, changed <-chan struct{}) {
	g.mu.Lock()
	defer g.mu.Unlock()
	return !g.pause.since.IsZero(), g.pause.changed
}

// untilPaused waits until the group is not paused, and returns a context that ends at
// the next pause. ok is false if ctx ended first.
func (g *group) untilPaused(ctx context.Context) (until context.Context, cancel context.CancelFunc, ok bool) {
	if g.receivesWhilePaused() {
		until, cancel = context.WithCancel(ctx)
		return until, cancel, true
	}
	for {
		paused, changed := g.pauseState()
		if !paused {
			until, cancel = context.WithCancel(ctx)
			go func() {
				select {
				case <-changed:
					cancel()
				case <-until.Done():
				}
			}()
			return until, cancel, true
		}
		select {
		case <-changed:
		case <-ctx.Done():
			return nil, nil, false
		}
	}
}

// receivesWhilePaused reports that the transport keeps nothing for a group without a
// receiver, so its messages must wait in the inbox.
func (g *group) receivesWhilePaused() bool {
	t := g.c.cfg.Transport.Traits()
	return g.source.Retry == nil && (t.LocalQueue != "" || t.NoQueue)
}

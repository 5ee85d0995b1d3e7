package simulation

import (
	"cmp"
	"context"
	"slices"
	"strings"
	"time"

	"github.com/capbus/gocap/storage"
	"github.com/capbus/gocap/transport"
)

// These checks follow docs/deploying.md and docs/ordering-reference.md.

const (
	learnTime  = 7 * time.Second  // in which running instances learn of a subscription
	memoryTime = 55 * time.Second // for which they at least remember it
	moveTime   = 2 * time.Minute  // in which a row moves to another subscription
)

// checkNothingHasEnded verifies that no row is skipped or has failed before UnhandledAfter.
func (f *fleet) checkNothingHasEnded() {
	for _, rec := range f.store.Records(storage.Inbox) {
		if rec.State() == storage.StateFailed || strings.HasPrefix(rec.LastError, "skipped") && rec.LastError != storage.ReplacedNote {
			f.violate(wronglyFailed, "message %s of %s for %s has ended by %v: %s", rec.MessageID, rec.Topic, rec.Subscriber, f.now(), rec.LastError)
		}
	}
}

// awaitEffects waits for the effects that are owed, and verifies that Health reports a long wait.
func (f *fleet) awaitEffects(ctx context.Context) {
	defer time.Sleep(moveTime) // for effects that must not happen
	for begun := f.now(); f.now() < begun+planUnhandledAfter+stuckAfter; time.Sleep(20 * time.Second) {
		f.mu.Lock()
		i := slices.IndexFunc(f.updates, func(u *update) bool { return u.receiver == nil || f.missingEffect(u) != "" })
		idle := f.now() - max(begun, f.lastEffect)
		f.mu.Unlock()
		if i < 0 {
			return
		}
		if idle > moveTime+planStallTimeout && !slices.ContainsFunc(f.current[:], func(r *replica) bool { return !r.healthy(ctx) }) {
			f.violate(wrongHealth, "message %d waits, nothing was handled for %v, and Health is OK at %v", i, idle, f.now())
			return
		}
	}
}

func (f *fleet) checkEffects() {
	for _, u := range f.updates {
		if u.receiver == nil {
			f.violate(stuck, "message %s of %s was not received", u.id, u.topic)
			continue
		}
		if pattern := f.missingEffect(u); pattern != "" {
			f.violate(lostMessage, "message %s of %s has not reached the handler of %s", u.id, u.topic, pattern)
		}
		for pattern, effects := range u.effects {
			if !transport.Match(pattern, u.topic) {
				f.violate(wrongTopic, "message %s of %s has reached the handler of %s", u.id, u.topic, pattern)
			}
			if len(effects) > 1 {
				f.violate(repeatedEffect, "message %s of %s has reached the handler of %s %d times", u.id, u.topic, pattern, len(effects))
			}
		}
	}
}

// missingEffect returns a handler of the last release that must still get a message, or "".
func (f *fleet) missingEffect(u *update) string {
	for pattern := range f.current[0].program {
		if len(u.effects[pattern]) == 0 && transport.Match(pattern, u.topic) && f.storedName(u, pattern) != "" && !f.replaced(u, pattern) && !f.hasLaterEffect(u, pattern) {
			return pattern
		}
	}
	return ""
}

// storedName returns the name under which the receiver had to store a message for a handler, or "".
func (f *fleet) storedName(u *update, pattern string) string {
	r := u.receiver
	if r.has(pattern) {
		return r.storedName(pattern)
	}
	matches := func(other string) bool { return r.has(other) && transport.Match(other, u.topic) }
	for _, peer := range f.replicas {
		known := peer.started + learnTime
		extendsOrder := peer.program[pattern].inOrder && r.hasOrder()
		if extendsOrder {
			known = peer.begun // Its Start must wait until it is known.
			if f.wasBound(u.topic, peer) {
				known = peer.started
			}
		}
		if !peer.has(pattern) || u.storedAt <= known || u.storedAt-memoryTime > peer.stopped || peer.stopped <= max(known, r.started) {
			continue
		}
		renamed := slices.ContainsFunc(planPatterns(), func(other string) bool { return matches(other) && !peer.has(other) && !r.overlapsOrder(other) })
		if extendsOrder && !renamed || slices.ContainsFunc(planPatterns(), matches) && !f.othersChange(u, pattern) {
			return peer.storedName(pattern)
		}
	}
	return ""
}

// wasBound reports whether the queue has taken a topic before a replica started.
func (f *fleet) wasBound(topic string, before *replica) bool {
	return slices.ContainsFunc(f.replicas[:before.number], func(r *replica) bool {
		return slices.ContainsFunc(planPatterns(), func(pattern string) bool { return r.has(pattern) && transport.Match(pattern, topic) })
	})
}

// since returns the replicas that can have influenced a message.
func (f *fleet) since(u *update) []*replica {
	return slices.DeleteFunc(slices.Clone(f.replicas), func(r *replica) bool { return r.stopped < u.storedAt-moveTime })
}

// othersChange reports whether another handler of a message's topic was added, removed or renamed around its arrival.
func (f *fleet) othersChange(u *update, pattern string) bool {
	return slices.ContainsFunc(f.since(u), func(r *replica) bool {
		return r.begun <= u.storedAt && slices.ContainsFunc(planPatterns(), func(other string) bool {
			return other != pattern && transport.Match(other, u.topic) && r.storedName(other) != u.receiver.storedName(other)
		})
	})
}

// replaced reports whether a release lacked a handler's subscription, and had a new one for the message's topic.
// That is a rename, so the new one gets the message instead.
func (f *fleet) replaced(u *update, pattern string) bool {
	staysInOrder := f.keepsName(u, pattern, planOrder)
	return slices.ContainsFunc(f.since(u), func(r *replica) bool {
		return !r.has(pattern) && slices.ContainsFunc(planPatterns(), func(other string) bool {
			return r.has(other) && !u.receiver.has(other) && transport.Match(other, u.topic) && (!staysInOrder || !r.overlapsOrder(other))
		})
	})
}

// keepsName reports whether a handler has had no other name since a message arrived.
func (f *fleet) keepsName(u *update, pattern, name string) bool {
	return !slices.ContainsFunc(f.since(u), func(r *replica) bool { return r.has(pattern) && r.storedName(pattern) != name })
}

// checkOrder verifies the order of each subscription, among the messages that were stored in their place.
func (f *fleet) checkOrder() {
	var earlier []placedEffect
	for _, u := range f.updates {
		for pattern, places := range u.effects {
			name := f.storedName(u, pattern)
			if name == "" || f.replaced(u, pattern) {
				continue
			}
			e := placedEffect{update: u, pattern: pattern, name: name, place: places[0]}
			if i := slices.IndexFunc(earlier, func(first placedEffect) bool { return first.place > e.place && f.mustPrecede(first, e) }); i >= 0 {
				f.violate(inversion, "message %s of %s took effect before message %s in %s", u.id, u.topic, earlier[i].id, name)
			}
			earlier = append(earlier, e)
		}
	}
}

// placedEffect is the effect of a message that its receiver had to store for the handler.
type placedEffect struct {
	*update

	pattern, name string
	place         int
}

// sharesOrderOption reports whether both messages were stored with the default order or both with Ordered,
// and no instance that could handle them was Unordered.
func (f *fleet) sharesOrderOption(first, second placedEffect) bool {
	unordered := func(r *replica) bool { return r.program[second.pattern].unordered }
	return f.storedOrdered(first) == f.storedOrdered(second) && !slices.ContainsFunc(f.since(first.update), unordered)
}

// storedOrdered reports whether the receiver of a message, or else a peer, had Ordered for the handler.
func (f *fleet) storedOrdered(e placedEffect) bool {
	if e.receiver.has(e.pattern) {
		return e.receiver.program[e.pattern].ordered
	}
	return slices.ContainsFunc(f.since(e.update), func(r *replica) bool { return r.program[e.pattern].ordered })
}

// mustPrecede reports whether the manual promises the order of two effects, whose messages came in that order.
func (f *fleet) mustPrecede(first, second placedEffect) bool {
	shared := second.name == planOrder
	switch {
	case first.key != second.key && (!shared || !f.sequential), !shared && !f.sharesOrderOption(first, second):
		return false
	case first.name == second.name:
		return f.keepsName(first.update, first.pattern, first.name) && f.keepsName(second.update, second.pattern, second.name)
	}
	// The first handler may have joined the order meanwhile.
	joined := first.name == cmp.Or(second.receiver.program[first.pattern].name, first.pattern) && second.receiver.program[first.pattern].inOrder
	return shared && joined && !slices.ContainsFunc(f.since(first.update), func(r *replica) bool {
		if r.stopped < second.storedAt {
			return r.storedName(first.pattern) != first.name && !r.program[first.pattern].inOrder
		}
		return !r.program[first.pattern].inOrder || !r.program[second.pattern].inOrder
	})
}

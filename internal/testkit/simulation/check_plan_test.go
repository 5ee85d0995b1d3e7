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

// moveTime is the time in which a row moves to another subscription.
const moveTime = 2 * time.Minute

// checkNothingHasEnded verifies that no row is skipped or has failed before UnhandledAfter, unless its order has
// continued without its handler.
func (f *fleet) checkNothingHasEnded() {
	for _, rec := range f.store.Records(storage.Inbox) {
		lostHandler := func(pattern string) bool { return transport.Match(pattern, rec.Topic) && f.wasAbsent(pattern) }
		leftBehind := rec.Subscriber == planOrder && slices.ContainsFunc(disjointPatterns(), lostHandler)
		if rec.State() == storage.StateFailed && !leftBehind || strings.HasPrefix(rec.LastError, "skipped") && rec.LastError != storage.ReplacedNote {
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
		if len(u.effects[pattern]) == 0 && f.isOwed(u, pattern) && !f.hasLaterEffect(u, pattern) {
			return pattern
		}
	}
	return ""
}

// isOwed reports whether a handler must get a message. It must from its first Start on, whether or not it has an
// instance. Only a handler of an order depends on its instances, so it counts from its last return.
func (f *fleet) isOwed(u *update, pattern string) bool {
	first := 0
	for i, r := range f.replicas {
		if !r.has(pattern) && f.wasInOrder(pattern) {
			first = i + 1
		}
	}
	hasStarted := func(r *replica) bool { return r.has(pattern) && r.started < u.sentAt }
	return transport.Match(pattern, u.topic) && slices.ContainsFunc(f.replicas[first:], hasStarted)
}

func (p *plan) wasInOrder(pattern string) bool {
	return slices.ContainsFunc(p.rollouts, func(r rollout) bool { return r.program[pattern].inOrder })
}

func (p *plan) wasAbsent(pattern string) bool {
	return slices.ContainsFunc(p.rollouts, func(r rollout) bool { return !r.program.has(pattern) })
}

// storedName returns the name under which a message had to be stored for a handler, or "" if that is not certain.
func (f *fleet) storedName(u *update, pattern string) string {
	if u.receiver.has(pattern) {
		return u.receiver.storedName(pattern)
	}
	var names []string
	for _, r := range f.replicas {
		if r.has(pattern) {
			names = append(names, r.storedName(pattern))
		}
	}
	if names = slices.Compact(names); len(names) != 1 {
		return ""
	}
	return names[0]
}

// since returns the replicas that can have influenced a message.
func (f *fleet) since(u *update) []*replica {
	return slices.DeleteFunc(slices.Clone(f.replicas), func(r *replica) bool { return r.stopped < u.storedAt-moveTime })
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
			if name == "" || !f.isOwed(u, pattern) && f.wasAbsent(pattern) {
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

// keepsKeys reports whether the first of two messages was stored with a key, and no instance that could store or
// handle the second was Unordered.
func (f *fleet) keepsKeys(first, second placedEffect) bool {
	replicas := f.since(first.update)
	if !first.receiver.has(first.pattern) { // the definition may be that of an earlier release
		replicas = f.replicas
	}
	return !slices.ContainsFunc(replicas, func(r *replica) bool { return r.program[second.pattern].unordered })
}

// knownAsStopped returns when the other instances must have taken over the handlers that they have in another form.
func (r *replica) knownAsStopped() time.Duration {
	if r.killed.Load() { // Its report has to expire.
		return r.stopped + time.Minute
	}
	return r.stopped + pauseSync + pollInterval
}

// mustPrecede reports whether the manual promises the order of two effects, whose messages came in that order.
func (f *fleet) mustPrecede(first, second placedEffect) bool {
	shared := second.name == planOrder
	switch {
	case first.key != second.key && (!shared || !f.sequential || f.switches), !shared && !f.keepsKeys(first, second):
		return false
	case first.key == second.key && f.keptTogether(first, second):
		return true
	case first.name == second.name:
		return f.keepsName(first.update, first.pattern, first.name) && f.keepsName(second.update, second.pattern, second.name)
	}
	// The first handler may have joined the order meanwhile.
	joined := first.name == cmp.Or(second.receiver.program[first.pattern].name, first.pattern) && second.receiver.program[first.pattern].inOrder
	return shared && joined && !slices.ContainsFunc(f.since(first.update), func(r *replica) bool {
		if r.knownAsStopped() < second.storedAt {
			return r.storedName(first.pattern) != first.name && !r.program[first.pattern].inOrder
		}
		return !r.program[first.pattern].inOrder || !r.program[second.pattern].inOrder
	})
}

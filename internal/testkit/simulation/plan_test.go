package simulation

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"
)

const (
	planOrder     = "products"
	planInstances = 2
	// anchorPattern is in every program, and ordered, so that the queue stays ordered.
	anchorPattern = "product.created"
)

// disjointPatterns can share an order.
func disjointPatterns() []string {
	return []string{anchorPattern, "product.changed", "product.deleted", "stock.*"}
}

// planPatterns identify the handlers.
func planPatterns() []string { return append(disjointPatterns(), "product.*", "#") }

// declaration is how a program subscribes a handler.
type declaration struct {
	name    string // empty for the default
	ordered bool
	inOrder bool
	faulty  bool // every attempt fails

	unordered  bool // otherwise it has at least the default order
	latestOnly bool
	switched   bool // the order is Sequential instead of OrderedWith, or the reverse
}

// program is the handlers of a release, by their patterns.
type program map[string]declaration

// storedName returns the subscriber of a handler's rows, or "" if the program lacks the handler.
func (p program) storedName(pattern string) string {
	switch decl, ok := p[pattern]; {
	case !ok:
		return ""
	case decl.inOrder:
		return planOrder
	default:
		return cmp.Or(decl.name, pattern)
	}
}

func (p program) has(pattern string) bool { return p.storedName(pattern) != "" }

func (p program) String() string {
	var parts []string
	for _, pattern := range slices.Sorted(maps.Keys(p)) {
		text := pattern
		if p[pattern].name != "" {
			text += " as " + p[pattern].name
		}
		if p[pattern].inOrder {
			text += " in the order"
		} else if p[pattern].ordered {
			text += " ordered"
		} else if p[pattern].unordered {
			text += " unordered"
		}
		if p[pattern].switched {
			text += " (switched)"
		}
		if p[pattern].latestOnly {
			text += " (latest only)"
		}
		if p[pattern].faulty {
			text += " (failing)"
		}
		parts = append(parts, text)
	}
	return strings.Join(parts, ", ")
}

// rollout replaces the first instances by those of a program.
type rollout struct {
	program   program
	instances int
	surge     bool           // an instance starts before its predecessor stops
	kills     bool           // the predecessors crash
	renames   string         // the pattern of a handler to which a release before this one tries to give a new name
	pace      time.Duration  // between starts and stops
	stay      time.Duration  // until the next rollout
	workers   map[string]int // that the operator sets after it, by subscription
}

// plan is a series of releases of one group, under steady traffic.
type plan struct {
	seed                uint64
	sequential, sharded bool
	switches            bool  // some releases have the other kind of order
	workers             int   // Options.Concurrency
	failsEvery          int64 // of a replica's calls of Relabel and KeyHeads; 0 for none
	rollouts            []rollout
}

func (p *plan) String() string {
	var b strings.Builder
	fmt.Fprintf(&b, "  sequential: %t, sharded: %t, workers: %d, fails every: %d\n", p.sequential, p.sharded, p.workers, p.failsEvery)
	for _, r := range p.rollouts {
		fmt.Fprintf(&b, "  on %d (surge: %t, kills: %t, renames %q, pace %v, for %v, workers %v): %v\n",
			r.instances, r.surge, r.kills, r.renames, r.pace, r.stay, r.workers, r.program)
	}
	return b.String()
}

func drawPlan(seed uint64) *plan {
	d := newDice(seed)
	p := &plan{seed: seed, sharded: d.percent(20)}
	p.sequential = !p.sharded && d.percent(50)
	deploy := func(next program, instances int) {
		stay := d.upTo(oneOf(d, 10*time.Second, 40*time.Second, 150*time.Second))
		r := rollout{program: next, instances: instances, surge: d.percent(50), kills: d.percent(30), pace: d.upTo(8 * time.Second), stay: stay}
		if d.percent(30) {
			r.renames = oneOf(d, planPatterns()...)
		}
		p.rollouts = append(p.rollouts, r)
	}
	current := program{}
	latest := program{} // also has the handlers that are absent
	for i, pattern := range planPatterns() {
		joins := slices.Contains(disjointPatterns(), pattern) && d.percent(70)
		latest[pattern] = declaration{ordered: pattern == anchorPattern || d.percent(60), inOrder: joins, name: oneOf(d, "", fmt.Sprint("name-", i))}
		if pattern == anchorPattern || d.percent(55) {
			current[pattern] = latest[pattern]
		}
	}
	deploy(current.withFaults(d), planInstances)
	for range d.between(1, 2) {
		next := current.changed(d, latest)
		maps.Copy(latest, next)
		if d.percent(50) {
			deploy(next.withFaults(d), d.between(1, planInstances))
			deploy(current, planInstances)
			if d.percent(25) {
				continue
			}
		}
		current = next
		deploy(current.withFaults(d), planInstances)
	}
	if d.percent(80) { // The absent handlers return, and get what has waited for them.
		current = maps.Clone(current)
		for pattern, decl := range latest {
			if !current.has(pattern) {
				current[pattern] = decl
			}
		}
	}
	deploy(current, planInstances)
	p.drawSiblings(d)
	p.drawLatestOnly(d)
	p.drawWorkersChanges(d)
	p.drawOrderChanges(d)
	p.workers = oneOf(d, 2, 2, 0)
	p.drawSwitches(d)
	return p
}

// drawSwitches exchanges OrderedWith and Sequential in any release.
func (p *plan) drawSwitches(d dice) {
	p.switches = !p.sharded && d.percent(25)
	for i, r := range p.rollouts {
		if !p.switches || d.percent(50) {
			continue
		}
		next := maps.Clone(r.program)
		for pattern, decl := range next {
			if decl.inOrder {
				decl.switched = true
				decl.latestOnly = false
				next[pattern] = decl
			}
		}
		p.rollouts[i].program = next
	}
}

// drawOrderChanges adds Unordered or Ordered to handlers with the default order, and removes it, in any release.
func (p *plan) drawOrderChanges(d dice) {
	if !d.percent(40) {
		return
	}
	for i, r := range p.rollouts {
		next := maps.Clone(r.program)
		for _, pattern := range slices.Sorted(maps.Keys(next)) {
			if decl := next[pattern]; !decl.ordered && !decl.inOrder && d.percent(40) {
				decl.unordered = d.percent(60)
				decl.ordered = !decl.unordered
				next[pattern] = decl
			}
		}
		p.rollouts[i].program = next
	}
}

// changed makes one change to each of up to three handlers. An added one is declared as in latest.
func (p program) changed(d dice, latest program) program {
	next := maps.Clone(p)
	patterns := planPatterns()
	for _, i := range d.Perm(len(patterns))[:d.between(1, 3)] {
		pattern := patterns[i]
		decl, present := p[pattern]
		switch {
		case !present:
			decl = latest[pattern]
		case pattern != anchorPattern && d.percent(35):
			delete(next, pattern)
			continue
		case slices.Contains(disjointPatterns(), pattern) && d.percent(70):
			decl.inOrder = !decl.inOrder
		case pattern != anchorPattern:
			decl.ordered = !decl.ordered
		}
		next[pattern] = decl
	}
	return next
}

func (p program) withFaults(d dice) program {
	next := maps.Clone(p)
	for _, pattern := range slices.Sorted(maps.Keys(p)) {
		decl := p[pattern]
		decl.faulty = d.percent(20)
		next[pattern] = decl
	}
	return next
}

package torture

import (
	"math/rand/v2"
	"time"
)

// What is done to a fleet.
const (
	kill        = "kill"                // SIGKILL, and another process in its place at once
	freeze      = "freeze"              // SIGSTOP, and SIGCONT after a while
	roll        = "roll"                // an orderly end, and another process in its place
	cut         = "cut"                 // connections are closed, and none can be made
	blackHole   = "black hole"          // nothing comes through, either way
	latency     = "latency"             // everything takes longer
	halfOpen    = "half open"           // what we send arrives, and no answer comes back
	forgotten   = "forgotten"           // nothing of the connections there are comes through, and only the server ends them
	restart     = "restart"             // a node of our own ends, and starts again
	stepDown    = "step-down"           // the primary of a replica set hands over
	killPrimary = "killed primary"      // SIGKILL; it joins again once another has been elected
	promotion   = "promotion"           // SIGKILL for the primary of PostgreSQL, whose standby takes its address
	stalled     = "stalled replication" // a promotion, after the standby has received nothing for a while
	slowLink    = "slow link"           // little bandwidth, and long round trips
	fullPool    = "full pool"           // requests take all connections of a process
	oldSnapshot = "old snapshot"        // a backup begins, and lasts until the end of the run
	fullPages   = "max pages"           // SQLite's max_page_count
	fullFile    = "file size"           // RLIMIT_FSIZE
	everywhere  = -1
)

func networkFaults() []string { return []string{cut, blackHole, latency, halfOpen, forgotten} }

// event is one thing that is done.
type event struct {
	after time.Duration // since the one before
	kind  string
	slot  int    // the process, or everywhere
	on    string // "db" or "broker"
	lasts time.Duration
}

// size says how much is done.
type size struct {
	kills, freezes, rolls, faults, restarts, elections, full, slow int

	promotes bool
	stalls   bool // replication, before the promotion
}

// planned returns the events that a seed stands for.
func planned(seed int64, s size, slots int, brokerHasNetwork bool) []event {
	rng := rand.New(rand.NewPCG(uint64(seed), 3)) //nolint:gosec // repeatable on purpose
	between := func(from, to time.Duration) time.Duration { return from + time.Duration(rng.Int64N(int64(to-from))) }
	var list []event
	many := func(n int, e func() event) {
		for range n {
			list = append(list, e())
		}
	}
	on := func() string {
		if brokerHasNetwork && rng.IntN(2) == 0 {
			return "broker"
		}
		return "db"
	}
	many(s.kills, func() event {
		return event{after: between(300*time.Millisecond, 900*time.Millisecond), kind: kill, slot: rng.IntN(slots)}
	})
	many(s.freezes, func() event {
		lasts := between(100*time.Millisecond, lease)
		if rng.IntN(3) == 0 { // past its lease
			lasts = between(3*lease/2, 3*lease)
		}
		return event{after: between(100*time.Millisecond, 500*time.Millisecond), kind: freeze, slot: rng.IntN(slots), lasts: lasts}
	})
	many(s.rolls, func() event {
		return event{after: between(100*time.Millisecond, 500*time.Millisecond), kind: roll, slot: rng.IntN(slots)}
	})
	many(s.faults, func() event {
		e := event{
			after: between(100*time.Millisecond, 500*time.Millisecond), kind: networkFaults()[rng.IntN(len(networkFaults()))],
			slot: rng.IntN(slots), on: on(), lasts: between(200*time.Millisecond, 2*lease),
		}
		if rng.IntN(6) == 0 {
			e.slot = everywhere
		}
		return e
	})
	many(s.full, func() event {
		return event{
			after: between(300*time.Millisecond, 900*time.Millisecond), kind: []string{fullPages, fullFile}[rng.IntN(2)],
			slot: rng.IntN(slots), lasts: between(500*time.Millisecond, 2*lease),
		}
	})
	many(s.restarts, func() event {
		return event{after: between(500*time.Millisecond, time.Second), kind: restart, on: on()}
	})
	elections := 0
	many(s.elections, func() event {
		elections++
		return event{after: between(100*time.Millisecond, 500*time.Millisecond), kind: []string{stepDown, killPrimary}[elections%2]}
	})
	slow := 0
	many(s.slow, func() event {
		slow++
		return event{
			after: between(100*time.Millisecond, 500*time.Millisecond), kind: []string{oldSnapshot, slowLink, fullPool}[slow%3],
			slot: rng.IntN(slots), on: on(), lasts: between(lease, 3*lease),
		}
	})
	switch {
	case s.stalls:
		list = append(list, event{kind: stalled})
	case s.promotes:
		list = append(list, event{kind: promotion})
	}
	rng.Shuffle(len(list), func(i, k int) { list[i], list[k] = list[k], list[i] })
	return list
}

package torture

import (
	"fmt"
	"strings"
	"time"

	"github.com/capbus/gocap/storage"
)

// judge compares what was committed with what has come of it.
func judge(f facts) verdicts {
	v := verdicts{}
	j := &judging{
		f: f, v: v, placed: map[string]placed{}, made: map[string]int{},
		runs: map[string][]attempt{}, failures: map[string]bool{}, asked: map[string]bool{}, gone: map[string]bool{},
	}
	for _, p := range f.Placed {
		j.placed[p.Topic+" "+p.ID] = p
	}
	j.notes()
	j.cancelled()
	j.effects()
	// What a chain has published was committed with its effect.
	for _, p := range f.Placed {
		if p.Topic == chain && j.made[chain+" "+p.ID] > 0 {
			p.Topic = done
			j.placed[done+" "+p.ID] = p
		}
	}
	j.comes()
	j.tries()
	j.rows()
	j.broker()
	for _, note := range f.Violations {
		if strings.HasPrefix(note, "retries") {
			v.add(miscounted, "%s", note)
		} else {
			v.add(finalLeft, "%s", note)
		}
	}
	return v
}

// leastKept is how long a final row must be kept from its last change on; what was
// done later than the change (a callback) comes off.
const leastKept = int64((24*time.Hour - 5*time.Minute) / time.Microsecond)

type judging struct {
	f        facts
	v        verdicts
	placed   map[string]placed    // by topic and id
	made     map[string]int       // effects
	runs     map[string][]attempt // by group, topic, id and attempt
	failures map[string]bool      // the same
	asked    map[string]bool      // ids of messages that were to be cancelled
	gone     map[string]bool      // and that were
}

func (j *judging) effects() {
	last := map[string]int{}
	for _, e := range j.f.Effects {
		about := e.Topic + " " + e.ID
		if j.made[about]++; j.made[about] == 2 {
			j.v.add(twice, "%s", about)
		}
		if key := e.Topic + " " + e.K; e.K != "" {
			if e.N <= last[key] && j.made[about] == 1 {
				j.v.add(inversion, "%s: %d after %d", key, e.N, last[key])
			}
			last[key] = max(last[key], e.N)
		}
		if p := j.placed[about]; p.Due > 0 && e.At < p.Due {
			j.v.add(early, "%s: by %d us", about, p.Due-e.At)
		}
		origin := e
		if e.Topic == done {
			origin.Topic = chain
		}
		if _, ok := j.placed[origin.Topic+" "+e.ID]; !ok {
			j.v.add(phantom, "effect of %s", about)
		}
	}
}

// comes looks for what is to come of each message.
func (j *judging) comes() {
	succeeded := map[string]bool{}
	for _, t := range j.f.Tries {
		about := t.Topic + " " + t.ID
		if p, ok := j.placed[about]; ok && t.Attempt > int64(p.Fails) {
			succeeded[about] = true
		}
	}
	for about, p := range j.placed {
		if p.Topic == refused {
			if len(j.runs["callback told "+about]) == 0 {
				j.v.add(loss, "no callback of %s", about)
			}
			continue
		}
		if p.Topic != failing && j.made[about] == 0 {
			j.v.add(loss, "no effect of %s", about)
		}
		if (p.Topic == failing || p.Topic == plain) && !succeeded[about] {
			j.v.add(loss, "no success of %s", about)
		}
	}
}

// tries: what the handler wrote outside of its transaction.
func (j *judging) tries() {
	for _, t := range j.f.Tries {
		about := t.Topic + " " + t.ID
		if _, ok := j.placed[about]; !ok {
			j.v.add(phantom, "try of %s", about)
		}
		if len(j.runs[fmt.Sprint("told ", about, " ", t.Attempt)]) == 0 {
			j.v.add(miscounted, "try of %s says attempt %d, which nobody has begun", about, t.Attempt)
		}
	}
}

func (j *judging) rows() {
	published, received := map[string]int{}, map[string]int{}
	inOutbox := map[string]bool{}
	count := func(box map[string]int, which string, r row) {
		if box[which]++; box[which] == 2 {
			j.v.add(phantom, "second row of %s in %s", which, r.Box)
		}
	}
	for _, r := range j.f.Rows {
		about := r.Topic + " " + r.ID
		if r.Box == "published" {
			inOutbox[about] = true
		}
		p, ok := j.placed[about]
		switch {
		case !ok:
			j.v.add(phantom, "row of %s in %s", about, r.Box)
			continue
		case !r.Final || r.Due:
			j.v.add(stuck, "row of %s %s in %s, status %s, %d retries", r.Group, about, r.Box, r.Status, r.Retries)
			continue
		case r.Kept < leastKept:
			j.v.add(finalLeft, "row of %s %s in %s is kept for %d us", r.Group, about, r.Box, r.Kept)
		}
		if r.Takeovers > 0 {
			j.v.add(miscounted, "%s in %s has ended with %d takeovers", about, r.Box, r.Takeovers)
		}
		switch {
		case r.Box == "received" && r.Topic == refused && r.Status == storage.Failed && r.Retries == 1:
			j.attempts(r, about, p)
			continue
		case r.Status != storage.Succeeded || r.Box == "received" && r.Topic == refused:
			if deaths := j.deaths(r, about); deaths < 4 {
				j.v.add(failed, "row of %s %s in %s, of %d deaths of its own: %s", r.Group, about, r.Box, deaths, r.Error)
			}
			continue
		}
		if r.Box == "published" {
			count(published, about, r)
			if r.Retries > 0 {
				j.v.add(miscounted, "%s was sent in attempt %d: %s", about, r.Retries+1, r.Error)
			}
			continue
		}
		if count(received, r.Group+" "+about, r); r.Topic != batched && r.Topic != partner && r.Topic != repaired {
			j.attempts(r, about, p)
		}
	}
	for about := range j.placed {
		if !inOutbox[about] {
			j.v.add(loss, "no row of %s in published", about)
		}
	}
}

// attempts: each that counts was begun and has failed, and the one that has
// succeeded was begun.
func (j *judging) attempts(r row, about string, p placed) {
	last := r.Retries
	if r.Status == storage.Succeeded {
		last++
	}
	for n := 1; n <= last; n++ {
		which := fmt.Sprint(r.Group, " ", about, " ", n)
		if len(j.runs[which]) == 0 {
			j.v.add(miscounted, "%s has %d retries, but nobody has begun attempt %d", which, r.Retries, n)
		}
		if n <= r.Retries && !j.failures[which] {
			j.v.add(miscounted, "%s has %d retries, but attempt %d has not failed: %s", which, r.Retries, n, r.Error)
		}
	}
	if more := fmt.Sprint(r.Group, " ", about, " ", last+1); len(j.runs[more]) > 0 {
		j.v.add(miscounted, "%s has %d retries, but a further attempt was begun", more, r.Retries)
	}
	if r.Topic == failing && r.Retries < p.Fails || j.f.Calm && r.Topic == failing && r.Retries != p.Fails && j.told(r, about) {
		j.v.add(miscounted, "%s has %d retries, want %d", about, r.Retries, p.Fails)
	}
}

// told reports whether all failures of a row were those that the message asked
// for: each has written itself into the table of tries.
func (j *judging) told(r row, about string) bool {
	n := map[int64]bool{}
	for _, t := range j.f.Tries {
		if t.Topic+" "+t.ID == about {
			n[t.Attempt] = true
		}
	}
	return len(n) == r.Retries+1
}

// deaths counts the processes that were killed after they had begun an attempt of
// the row, which they have not ended. Four are enough: the first one counts without.
func (j *judging) deaths(r row, about string) int {
	killed := map[string]bool{}
	for n := 1; n <= r.Retries+1; n++ {
		for _, run := range j.runs[fmt.Sprint(r.Group, " ", about, " ", n)] {
			if run.life.Killed > 0 {
				killed[run.life.Name] = true
			}
		}
	}
	return len(killed)
}

// broker: what an independent consumer saw was committed, and all of it was seen.
func (j *judging) broker() {
	if !j.f.HasRaw {
		return
	}
	for _, s := range j.f.Strange {
		j.v.add(phantom, "the broker has %s", s)
	}
	for about := range j.f.Raw {
		if _, ok := j.placed[about]; !ok {
			j.v.add(phantom, "the broker had %s", about)
		}
	}
	for about := range j.placed {
		if j.f.Raw[about] == 0 {
			j.v.add(loss, "the broker never had %s", about)
		}
	}
}

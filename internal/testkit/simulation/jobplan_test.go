package simulation

import (
	"fmt"
	"slices"
	"strings"
	"time"
)

// jobTraffic is how long the processes of a jobPlan publish, start and end.
const jobTraffic = 30 * time.Second

// jobPlan is a set of processes on one storage, each with a memqueue of its own.
type jobPlan struct {
	seed      uint64
	processes []plannedProcess
	jobs      []plannedJob
	announces bool // the storage is an Announcer
	faults    int  // percent of announcements and transfers that fail
	keyRun    int
}

type plannedProcess struct {
	kinds           []string // none in an API
	unstarted       bool     // an API without a transport
	allowUnroutable bool     // only in an API
	start, end      time.Duration
	killed          bool // otherwise it stops at its end, unless that is 0
}

type plannedJob struct {
	at        time.Duration
	kind, key string
	publisher int // the first running process from this one on
}

func drawJobPlan(seed uint64) *jobPlan {
	d := newDice(seed)
	kinds := []string{"mail", "video", "export"}
	p := &jobPlan{seed: seed, announces: d.percent(50), faults: oneOf(d, 0, 0, 20), keyRun: oneOf(d, 0, 0, 8)}
	p.processes = append(p.processes, plannedProcess{unstarted: d.percent(30), allowUnroutable: d.percent(50)})
	for range d.between(1, 4) {
		process := plannedProcess{start: d.upTo(jobTraffic / 2)}
		process.kinds = filter(kinds, func(string) bool { return d.percent(55) })
		process.allowUnroutable = len(process.kinds) == 0 && d.percent(50)
		if d.percent(40) {
			process.end = process.start + time.Second + d.upTo(jobTraffic/3)
			process.killed = d.percent(50)
		}
		p.processes = append(p.processes, process)
	}
	for _, kind := range kinds {
		if !slices.ContainsFunc(p.processes, func(x plannedProcess) bool { return x.end == 0 && slices.Contains(x.kinds, kind) }) {
			p.processes = append(p.processes, plannedProcess{kinds: []string{kind}, start: d.upTo(oneOf(d, jobTraffic, 5*jobTraffic))})
		}
	}
	var at time.Duration
	for range d.between(10, 50) {
		at += d.upTo(oneOf(d, 0, time.Second))
		p.jobs = append(p.jobs, plannedJob{
			at: at, kind: oneOf(d, kinds...), key: oneOf(d, "", "", "", "a", "b", "c", "d"), publisher: oneOf(d, 0, d.IntN(len(p.processes))),
		})
	}
	return p
}

func (p *jobPlan) String() string {
	var b strings.Builder
	fmt.Fprintf(&b, "announces %t, faults %d %%, KeyRun %d, %d jobs\n", p.announces, p.faults, p.keyRun, len(p.jobs))
	for i, x := range p.processes {
		fmt.Fprintf(&b, "process %d: kinds %v, unstarted %t, AllowUnroutable %t, from %v to %v, killed %t\n",
			i, x.kinds, x.unstarted, x.allowUnroutable, x.start, x.end, x.killed)
	}
	return b.String()
}

// settled returns the time after which nothing is published, no process starts or ends, and no lease of a killed one lasts.
func (p *jobPlan) settled(lease time.Duration) time.Duration {
	last := p.jobs[len(p.jobs)-1].at
	for _, x := range p.processes {
		last = max(last, x.start, x.end)
		if x.killed {
			last = max(last, x.end+lease)
		}
	}
	return last
}

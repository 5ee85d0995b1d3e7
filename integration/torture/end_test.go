package torture

import (
	"encoding/json"
	"os"
	"os/exec"
	"strings"
	"sync"
	"time"
)

// end lets everything come to rest, ends the processes, and lets the checker
// judge.
func (a *arena) end() verdicts {
	t := a.t
	t.Helper()
	a.fleet.living(patience)
	for _, s := range a.fleet.slots {
		s.tell("quiet")
	}
	began := time.Now()
	v := a.verdict()
	// The limit is on the time without progress, because a slow machine leaves a backlog on the busiest key.
	progress, fewest, longest := began, v.unfinished(), time.Duration(0)
	for (v.open() || !a.fleet.quiet()) && time.Since(progress) < a.o.rest {
		time.Sleep(500 * time.Millisecond) // other processes' work
		v = a.verdict()
		if longest = max(longest, time.Since(progress)); v.unfinished() < fewest && a.o.broken == "" {
			progress, fewest = time.Now(), v.unfinished()
		}
	}
	t.Logf("at rest after %.1f s, with at most %.1f s without progress", time.Since(began).Seconds(), longest.Seconds())
	var all sync.WaitGroup
	for _, s := range a.fleet.slots {
		all.Go(func() { s.stop(patience) })
	}
	all.Wait()
	a.fleet.screams()
	v = a.verdict()
	if len(v) > 0 && a.o.broken == "" {
		must(t, a.shop.dump(t.Context(), a.fleet.dir))
	}
	return v
}

// verdict asks the checker for what is there now.
func (a *arena) verdict() verdicts {
	t := a.t
	t.Helper()
	var seen map[string]int
	var strange []string
	if a.raw != nil {
		seen, strange = a.raw.snapshot()
	}
	f, err := a.shop.gather(t.Context())
	must(t, err)
	f.Raw, f.Strange, f.HasRaw = seen, strange, a.raw != nil
	f.Lives = a.fleet.told()
	s := a.o.size
	f.Calm = s.faults+s.restarts+s.elections+s.full+s.slow == 0 && !s.promotes
	v := judge(f)
	a.fleet.mu.Lock()
	for _, odd := range a.fleet.odd {
		v.add(ended, "%s", odd)
	}
	a.fleet.mu.Unlock()
	a.done.Messages, a.done.Again = len(f.Placed), 0
	a.done.Shared = countShared(f.Lives)
	for _, n := range seen {
		a.done.Again += n - 1
	}
	return v
}

// result is a line of the report.
type result struct {
	Seed     int64          `json:"seed"`
	Pair     string         `json:"pair"`
	Broken   string         `json:"broken,omitempty"`
	Commit   string         `json:"commit"`
	Began    string         `json:"began"`
	Seconds  int            `json:"seconds"`
	Kills    int            `json:"kills"`
	Restarts int            `json:"restarts"`
	Faults   map[string]int `json:"faults"`
	Messages int            `json:"messages"`
	Again    int            `json:"again"` // what the independent consumer saw more than once
	Shared   map[string]int `json:"shared"`
	Verdicts map[string]int `json:"verdicts"`
}

// report appends the result to a file.
func (r result) report(path string) error {
	r.Began = time.Now().Add(-time.Duration(r.Seconds) * time.Second).UTC().Format(time.RFC3339)
	if out, err := exec.Command("git", "rev-parse", "--short", "HEAD").Output(); err == nil { //nolint:noctx // it ends
		r.Commit = strings.TrimSpace(string(out))
		if exec.Command("git", "diff", "--quiet", "HEAD", "--", ":/*.go").Run() != nil { //nolint:noctx // it ends
			r.Commit += " with changes"
		}
	}
	line, err := json.Marshal(r)
	if err != nil {
		return err
	}
	f, err := os.OpenFile(path, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o644) //nolint:gosec // for everybody to read
	if err != nil {
		return err
	}
	if _, err := f.Write(append(line, '\n')); err != nil {
		return err
	}
	return f.Close()
}

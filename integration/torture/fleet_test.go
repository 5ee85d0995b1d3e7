package torture

import (
	"bufio"
	"bytes"
	"encoding/json"
	"fmt"
	"io"
	"os"
	"os/exec"
	"path/filepath"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"testing"
	"time"
)

// slot is a place in the fleet: one process at a time, with a network of its own.
type slot struct {
	f          *fleet
	role       settings   // of each process in it
	db, broker []*network // one for each server

	mu        sync.Mutex
	now       *process
	disturbed int // faults under way
}

// process is one life in a slot.
type process struct {
	name   string
	cmd    *exec.Cmd
	in     io.WriteCloser
	ready  chan struct{} // closed when it works
	exited chan struct{}

	killed, disturbed  atomic.Int64 // the first moment
	expected, stopping atomic.Bool  // to end somehow; to end well
}

// first notes the moment, unless there is an earlier one.
func first(moment *atomic.Int64) { moment.CompareAndSwap(0, time.Now().UnixMicro()) }

// fleet is what is tortured.
type fleet struct {
	tb    testing.TB
	dir   string
	slots []*slot

	mu    sync.Mutex
	lives []*process
	odd   []string // processes that ended by themselves
}

// start puts a process into the slot, unless there is another one than the one
// that has ended.
func (s *slot) start(in *process) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if s.now != in {
		return
	}
	f := s.f
	f.mu.Lock()
	name := fmt.Sprint("p", len(f.lives))
	p := &process{name: name, ready: make(chan struct{}), exited: make(chan struct{})}
	if s.disturbed > 0 {
		first(&p.disturbed)
	}
	f.lives = append(f.lives, p)
	f.mu.Unlock()
	set := s.role
	set.Name, set.Notes, set.Log = name, f.notes(name), filepath.Join(f.dir, name+".log")
	text, err := json.Marshal(set)
	if err != nil {
		panic(err)
	}
	p.cmd = exec.Command(os.Args[0]) //nolint:gosec,noctx // this test binary; it is stopped below
	p.cmd.Env = append(os.Environ(), childEnv+"="+string(text))
	stderr, err := os.OpenFile(set.Log, os.O_CREATE|os.O_APPEND|os.O_WRONLY, 0o600)
	must(f.tb, err)
	defer stderr.Close() //nolint:errcheck // the process has its own
	p.cmd.Stderr = stderr
	p.in, err = p.cmd.StdinPipe()
	must(f.tb, err)
	out, err := p.cmd.StdoutPipe()
	must(f.tb, err)
	must(f.tb, p.cmd.Start())
	s.now = p
	go func() {
		if line, _ := bufio.NewReader(out).ReadString('\n'); line == "ready\n" {
			close(p.ready)
		}
		_ = p.cmd.Wait()
		defer close(p.exited)
		code := p.cmd.ProcessState.ExitCode()
		well := p.stopping.Load() && (code == 0 || code == cutShort && p.disturbed.Load() > 0)
		if !well && !p.expected.Load() {
			f.strange(fmt.Sprint(name, ": ", p.cmd.ProcessState, ", see ", set.Log))
		}
	}()
}

func (f *fleet) notes(name string) string { return filepath.Join(f.dir, name+".notes") }

// kill ends the process of the slot, whatever it does.
func (s *slot) kill() *process {
	s.mu.Lock()
	p := s.now
	p.expected.Store(true)
	first(&p.killed)
	_ = p.cmd.Process.Kill()
	s.mu.Unlock()
	<-p.exited
	return p
}

// stop ends it in an orderly way, and waits for it.
func (s *slot) stop(within time.Duration) *process {
	s.mu.Lock()
	p := s.now
	s.mu.Unlock()
	p.stopping.Store(true)
	_ = p.in.Close()
	select {
	case <-p.exited:
	case <-time.After(within):
		s.f.strange(p.name + " does not stop, see its log in " + s.f.dir)
		s.f.logStacks(p)
		s.kill()
	}
	return p
}

// logStacks ends a process and copies its goroutines to the test's output, which outlasts a temporary folder.
func (f *fleet) logStacks(p *process) {
	p.expected.Store(true)
	first(&p.killed)
	_ = p.cmd.Process.Signal(syscall.SIGQUIT)
	select {
	case <-p.exited:
	case <-time.After(10 * time.Second):
	}
	log, _ := os.ReadFile(filepath.Join(f.dir, p.name+".log"))
	_, stacks, _ := strings.Cut(string(log), "SIGQUIT")
	f.tb.Logf("goroutines of %s%s", p.name, stacks)
}

// freeze lets it stand still.
func (s *slot) freeze(lasts time.Duration) {
	s.mu.Lock()
	p := s.now
	first(&p.disturbed)
	_ = p.cmd.Process.Signal(syscall.SIGSTOP)
	s.mu.Unlock()
	select {
	case <-time.After(lasts):
	case <-p.exited: // it was killed meanwhile
	}
	_ = p.cmd.Process.Signal(syscall.SIGCONT)
}

// disturb marks the processes of the slot, while f does something to them.
func (s *slot) disturb(f func()) {
	s.mu.Lock()
	s.disturbed++
	first(&s.now.disturbed)
	s.mu.Unlock()
	f()
	s.mu.Lock()
	s.disturbed--
	s.mu.Unlock()
}

// tell sends it a word.
func (s *slot) tell(word string) {
	s.mu.Lock()
	in := s.now.in
	s.mu.Unlock()
	_, _ = fmt.Fprintln(in, word) // it may have been killed
}

func (f *fleet) strange(what string) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.odd = append(f.odd, what)
}

// living waits until every slot has a process that works.
func (f *fleet) living(within time.Duration) {
	f.tb.Helper()
	end := time.After(within)
	for _, s := range f.slots {
		s.mu.Lock()
		p := s.now
		s.mu.Unlock()
		select {
		case <-p.ready:
		case <-p.exited:
			f.tb.Fatalf("%s has ended: %v, see %s", p.name, p.cmd.ProcessState, f.dir)
		case <-end:
			f.tb.Fatalf("%s does not get ready, see %s", p.name, f.dir)
		}
	}
}

// quiet reports whether no process places anything any more.
func (f *fleet) quiet() bool {
	return !slices.ContainsFunc(f.slots, func(s *slot) bool {
		return !slices.ContainsFunc(linesOf(f.notes(s.now.name)), func(line string) bool { return strings.HasSuffix(line, " quiet") })
	})
}

// screams looks into the logs for what no process should say.
func (f *fleet) screams() {
	f.mu.Lock()
	lives := f.lives
	f.mu.Unlock()
	for _, p := range lives {
		path := filepath.Join(f.dir, p.name+".log")
		text, err := os.ReadFile(path) //nolint:gosec // a file of the test
		if err != nil {
			f.tb.Error(err)
		}
		for _, word := range []string{"DATA RACE", "panic:", "panicked", "fatal error:"} {
			if bytes.Contains(text, []byte(word)) {
				f.strange(fmt.Sprint(p.name, " says ", word, ", see ", path))
			}
		}
	}
}

// told is what all processes have noted.
func (f *fleet) told() (lives []life) {
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, p := range f.lives {
		lives = append(lives, life{Name: p.name, Killed: p.killed.Load(), Disturbed: p.disturbed.Load(), Lines: linesOf(f.notes(p.name))})
	}
	return lives
}

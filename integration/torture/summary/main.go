// Command summary adds up the results of the runs of torture. It prints the table
// that stands in docs/fault-testing.md and, with -write, puts it there; with -next it
// prints what is still to do, for run.sh.
package main

import (
	"bufio"
	"encoding/json"
	"flag"
	"fmt"
	"io"
	"maps"
	"os"
	"slices"
	"strings"
)

// A goal is what the runs of a pair are to add up to.
type goal struct {
	pair          string
	kills, faults int
}

func goals() []goal {
	return []goal{
		{"postgres+rabbitmq", 1000, 200},
		{"sqlite+memqueue", 1000, 0},
		{"mariadb+rabbitmq", 300, 50},
		{"postgres+sqlqueue", 300, 50},
		{"postgres+kafka", 300, 50},
		{"postgres+nats", 300, 50},
		{"postgres+redis", 300, 50},
	}
}

// result is a line of results.jsonl.
type result struct {
	Pair     string
	Broken   string
	Seconds  int
	Kills    int
	Restarts int
	Faults   map[string]int
	Messages int
	Again    int
	Verdicts map[string]int
}

// sum is what the runs of a pair have come to.
type sum struct {
	runs, seconds, kills, restarts, messages, again, bad int

	faults map[string]int
}

func (s sum) network() (n int) {
	for _, kind := range []string{"cut", "black hole", "latency", "half open", "forgotten"} {
		n += s.faults[kind]
	}
	return n
}

func main() {
	results := flag.String("results", "../../docs/torture/results.jsonl", "the results")
	doc := flag.String("write", "", "the document whose table is replaced")
	next := flag.Bool("next", false, "print the first pair that has not reached its goal, and what is left to do")
	flag.Parse()
	if err := run(os.Stdout, *results, *doc, *next); err != nil {
		fmt.Fprintln(os.Stderr, "summary:", err)
		os.Exit(1)
	}
}

func run(out io.Writer, results, doc string, next bool) error {
	f, err := os.Open(results) //nolint:gosec // named by who runs it
	if err != nil && !os.IsNotExist(err) {
		return err
	}
	sums := map[string]*sum{}
	if err == nil {
		defer f.Close() //nolint:errcheck // it was only read
		if sums, err = add(f); err != nil {
			return err
		}
	}
	if next {
		for _, g := range goals() {
			s := of(sums, g.pair)
			if kills, faults := g.kills-s.kills, g.faults-s.network(); kills > 0 || faults > 0 {
				_, err := fmt.Fprintln(out, g.pair, max(kills, 0), max(faults, 0))
				return err
			}
		}
		return nil
	}
	table := tableOf(sums)
	if doc == "" {
		_, err := io.WriteString(out, table)
		return err
	}
	return replace(doc, table)
}

func of(sums map[string]*sum, pair string) *sum {
	if sums[pair] == nil {
		sums[pair] = &sum{faults: map[string]int{}}
	}
	return sums[pair]
}

// add adds up; runs of broken builds are none.
func add(in io.Reader) (map[string]*sum, error) {
	sums := map[string]*sum{}
	lines := bufio.NewScanner(in)
	lines.Buffer(nil, 1<<20)
	for lines.Scan() {
		var r result
		if err := json.Unmarshal(lines.Bytes(), &r); err != nil {
			return nil, err
		}
		if r.Broken != "" {
			continue
		}
		s := of(sums, r.Pair)
		s.runs++
		s.seconds += r.Seconds
		s.kills += r.Kills
		s.restarts += r.Restarts
		s.messages += r.Messages
		s.again += r.Again
		for kind, n := range r.Faults {
			s.faults[kind] += n
		}
		for _, n := range r.Verdicts {
			s.bad += n
		}
	}
	return sums, lines.Err()
}

func tableOf(sums map[string]*sum) string {
	var b strings.Builder
	b.WriteString("| pair | runs | minutes | messages | kills | freezes | rolls | network faults | restarts | full disk | sent again | violations |\n")
	b.WriteString("|---|---|---|---|---|---|---|---|---|---|---|---|\n")
	pairs := goals()
	for _, name := range slices.Sorted(maps.Keys(sums)) {
		if !slices.ContainsFunc(pairs, func(g goal) bool { return g.pair == name }) {
			pairs = append(pairs, goal{pair: name})
		}
	}
	for _, g := range pairs {
		s := of(sums, g.pair)
		fmt.Fprintf(&b, "| %s | %d | %d | %d | %d of %d | %d | %d | %d of %d | %d | %d | %d | **%d** |\n",
			g.pair, s.runs, s.seconds/60, s.messages, s.kills, g.kills, s.faults["freeze"], s.faults["roll"],
			s.network(), g.faults, s.restarts, s.faults["max pages"]+s.faults["file size"], s.again, s.bad)
	}
	return b.String()
}

// The table stands between these lines.
const (
	begin = "<!-- begin of the table, made by integration/torture/summary -->\n"
	end   = "<!-- end of the table -->\n"
)

func replace(doc, table string) error {
	text, err := os.ReadFile(doc) //nolint:gosec // named by who runs it
	if err != nil {
		return err
	}
	before, rest, ok1 := strings.Cut(string(text), begin)
	_, after, ok2 := strings.Cut(rest, end)
	if !ok1 || !ok2 {
		return fmt.Errorf("%s has no table to replace", doc)
	}
	return os.WriteFile(doc, []byte(before+begin+table+end+after), 0o644) //nolint:gosec // for everybody to read
}

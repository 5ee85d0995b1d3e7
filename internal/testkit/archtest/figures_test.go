package archtest

import (
	"encoding/json"
	"errors"
	"flag"
	"fmt"
	"io/fs"
	"math"
	"os"
	"path/filepath"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"
)

var updateFigures = flag.Bool("update-figures", false, "rewrite the tables of figures from bench/results.json") //nolint:gochecknoglobals // a test's flag must exist before the tests start

// figureRow matches a table row whose first cell ends with <!-- figure WORKLOAD: VARIANT -->.
// With VARIANT; STEP, the row shows how long that step took.
var figureRow = regexp.MustCompile(`^(\|[^|]*<!-- figure ([\w-]+): (.+?) --> \|)(.*)$`)

// benchResult is a row of bench/results.json.
type benchResult struct {
	Stage, Storage, Transport, Variant string
	Commit, Started                    string
	Payload, Runs                      int
	Rate, Lowest, Highest              float64

	P50     float64 `json:"p50_us"`
	P99     float64 `json:"p99_us"`
	Heap    float64 `json:"peak_heap_mib"`
	Figures map[string]float64

	Statements float64 `json:"statements_per_s"`
	Busy       float64 `json:"client_cpu_ms_per_s"`
}

// benchWorkload selects the results whose variants took turns. A table has one column of ratios
// for each baseline, and may omit the later ones.
type benchWorkload struct {
	stage, storage string
	baselines      []string
}

func benchWorkloads() map[string]benchWorkload {
	const service = "service, 2 ms round trip"
	return map[string]benchWorkload{
		"service":           {service, "postgres", []string{"by hand", "river"}},
		"mysql":             {service, "mysql", []string{"by hand"}},
		"mysql-own-pool":    {service, "mysql own pool", []string{"by hand"}},
		"one-row":           {"one row, 2 ms round trip", "postgres", []string{"by hand", "river"}},
		"jobs":              {jobsStage, "postgres", []string{"river on pgx", "asynq"}},
		"jobs-api":          {jobsAPIStage, "postgres", []string{"river on pgx"}},
		"job-start":         {jobStartStage, "postgres", []string{"river"}},
		"job-start-mysql":   {jobStartStage, "mysql", []string{"gocap"}},
		"job-start-mariadb": {jobStartStage, "mariadb", []string{"gocap"}},
		"transaction":       {"transactional handler", "postgres", []string{"by hand, pipelined"}},
		"batch":             {"batch handler", "postgres", []string{"raw"}},
		"relay":             {"relay", "postgres", []string{"raw"}},
		"publish":           {"publish gorm", "postgres", []string{"raw"}},
		"publish-mysql":     {"publish gorm", "mysql", []string{"raw"}},
		"publish-own-pool":  {"publish gorm", "mysql own pool", []string{"raw"}},
		"peak":              {peakStage, "postgres", []string{"raw"}},
		"peak-mysql":        {peakStage, "mysql", []string{"raw"}},
		"peak-own-pool":     {peakStage, "mysql own pool", []string{"raw"}},
		"one-key":           {"backlog of one key", "postgres", []string{"plain loop"}},
		"key-run":           {"busy key, 2 ms round trip", "postgres", []string{"no key"}},
		"saga":              {"saga", "postgres", []string{"by hand"}},
		"instances":         {"ordered, 20 ms handler", "postgres", []string{"1 instance"}},
		"workers":           {"workers", "postgres", []string{"started with 16"}},
		"latency":           {"latency", "postgres", []string{"gocap"}},
		"cost":              {"database cost", "postgres", []string{"by hand"}},
		"large":             {"1 MiB messages", "postgres", []string{"gocap"}},
		"groups":            {"subscriptions", "postgres", []string{"subscriptions: 1, groups: 1"}},
		"idle":              {"idle", "postgres", []string{"gocap"}},
		"start":             {"start", "postgres", []string{"subscriptions: 200, groups: 20, instances: 16"}},
		"absent":            {"absent subscription", "postgres", []string{"without keys"}},
		"unsubscribe":       {"removed subscription", "postgres", []string{"gocap"}},
		"blocked-keys":      {"blocked keys", "postgres", []string{"gocap"}},
	}
}

const (
	peakStage = "peak of 200 clients"

	jobsStage     = "background jobs"
	jobsAPIStage  = "API beside workers"
	jobStartStage = "start of a job"
)

// singleRunCells returns the cells for a stage that has one run, and so no range. It returns "" for other stages.
func singleRunCells(r, base benchResult) string {
	switch r.Stage {
	case peakStage:
		return fmt.Sprintf(" %.1f %% | %.2f |", r.Figures["% handled"], r.Rate/base.Rate)
	case "ordered, 20 ms handler", "workers", "absent subscription", "removed subscription", "blocked keys":
		return fmt.Sprintf(" %s |", formatRate(r.Rate))
	case "idle", "start":
		return fmt.Sprintf(" %.1f | %.0f |", r.Statements, r.Busy)
	case "latency", jobStartStage:
		return fmt.Sprintf(" %.1f | %.1f |", r.P50/1000, r.P99/1000)
	case "database cost":
		return fmt.Sprintf(" %s B | %s B |", formatRate(r.Figures["B of WAL"]), formatRate(r.Figures["B kept"]))
	case "1 MiB messages":
		return fmt.Sprintf(" %.0f MiB |", r.Heap)
	}
	return ""
}

// benchFigures formats table rows from results that one invocation of the benchmark has measured.
// Those of background jobs may come from an invocation of their own.
type benchFigures struct {
	results []benchResult

	started, jobsStarted string // of the invocations that measured the results found so far
}

func (f *benchFigures) find(w benchWorkload, variant string) (benchResult, error) {
	found := slices.DeleteFunc(slices.Clone(f.results), func(r benchResult) bool {
		return r.Stage != w.stage || r.Storage != w.storage || r.Variant != variant || !slices.Contains([]string{"rabbitmq quorum", "in process", ""}, r.Transport) || r.Payload != 256
	})
	if len(found) != 1 {
		return benchResult{}, fmt.Errorf("%q has %d results, want one", variant, len(found))
	}
	r := found[0]
	started := &f.started
	if slices.Contains([]string{jobsStage, jobsAPIStage, jobStartStage}, r.Stage) {
		started = &f.jobsStarted
	}
	switch {
	case r.Runs < 5 && singleRunCells(r, r) == "":
		return r, fmt.Errorf("%q has %d runs, want at least five", variant, r.Runs)
	case r.Commit == "" || r.Started == "":
		return r, fmt.Errorf("%q has no commit or no start time", variant)
	case *started != "" && r.Started != *started:
		return r, fmt.Errorf("%q is from the measurement of %s, but other figures are from %s", variant, r.Started, *started)
	}
	*started = r.Started
	return r, nil
}

// row returns the line with the stored rate, range and ratios in its cells.
func (f *benchFigures) row(line string) (string, error) {
	m := figureRow.FindStringSubmatch(line)
	if m == nil {
		return "", errors.New("the row does not name its result")
	}
	w := benchWorkloads()[m[2]]
	variant, step, isStep := strings.Cut(m[3], "; ")
	r, err := f.find(w, variant)
	if err != nil {
		return "", err
	}
	if isStep {
		ms, timed := r.Figures["ms for "+step]
		if !timed {
			return "", fmt.Errorf("%q has no step %q", variant, step)
		}
		return fmt.Sprintf("%s %s |", m[1], formatRate(ms)), nil
	}
	first, err := f.find(w, w.baselines[0])
	if cells := singleRunCells(r, first); cells != "" || err != nil {
		return m[1] + cells, err
	}
	ratios := strings.Count(m[4], "|") - 2
	if ratios < 1 || ratios > len(w.baselines) {
		return "", fmt.Errorf("the row needs cells for a rate, a range and 1 to %d ratios", len(w.baselines))
	}
	row := fmt.Sprintf("%s %s | %s–%s |", m[1], formatRate(r.Rate), formatRate(r.Lowest), formatRate(r.Highest))
	for _, name := range w.baselines[:ratios] {
		base, err := f.find(w, name)
		if err != nil {
			return "", err
		}
		// Divide the rates as they are printed, so that a reader gets the same ratio.
		row += fmt.Sprintf(" %.2f |", math.Round(r.Rate)/math.Round(base.Rate))
	}
	return row, nil
}

func formatRate(rate float64) string {
	n := int(math.Round(rate))
	if n < 1000 {
		return strconv.Itoa(n)
	}
	return fmt.Sprintf("%d,%03d", n/1000, n%1000)
}

// figureLines returns all body rows of each table in which any row names a result.
func figureLines(page string) (lines []string) {
	for paragraph := range strings.SplitSeq(page, "\n\n") {
		_, body, isTable := strings.Cut(paragraph, "---|\n")
		if isTable && strings.Contains(body, "<!-- figure") {
			lines = append(lines, strings.Split(strings.TrimSpace(body), "\n")...)
		}
	}
	return lines
}

func TestPublishedFiguresMatchTheResults(t *testing.T) {
	t.Parallel()
	root := moduleRoot(t)
	read := func(name string) []byte {
		text, err := fs.ReadFile(os.DirFS(root), name)
		if err != nil {
			t.Fatal(err)
		}
		return text
	}
	var figures benchFigures
	if err := json.Unmarshal(read("bench/results.json"), &figures.results); err != nil {
		t.Fatal(err)
	}
	for _, name := range []string{"README.md", "README.zh-CN.md", "docs/internals/benchmarks.md"} {
		page := string(read(name))
		lines := figureLines(page)
		if len(lines) == 0 {
			t.Errorf("%s has no table of figures", name)
		}
		if marked := strings.Count(page, "<!-- figure"); marked > len(lines) {
			t.Errorf("%s names %d results, but only %d are in tables whose header ends with ---|", name, marked, len(lines))
		}
		for _, line := range lines {
			want, err := figures.row(line)
			switch {
			case err != nil:
				t.Fatalf("%s: %v; see bench/README.md\n%s", name, err, line)
			case *updateFigures:
				page = strings.Replace(page, line, want, 1)
			case line != want:
				t.Errorf("%s has\n%s\nbut bench/results.json gives\n%s\nRun this test with -update-figures.", name, line, want)
			}
		}
		if *updateFigures {
			if err := os.WriteFile(filepath.Join(root, name), []byte(page), 0o600); err != nil {
				t.Fatal(err)
			}
		}
	}
}

func TestFiguresNeedFiveRunsOfOneMeasurement(t *testing.T) {
	t.Parallel()
	const label = "| Relay <!-- figure relay: gocap --> |"
	for want, changeBaseline := range map[string]func(*benchResult){
		label + " 1,005 | 900–1,100 | 0.50 |": func(*benchResult) {},
		"want at least five":                  func(r *benchResult) { r.Runs = 4 },
		"other figures are from":              func(r *benchResult) { r.Started = "Tuesday" },
		"has no commit":                       func(r *benchResult) { r.Commit = "" },
		"has 0 results":                       func(r *benchResult) { r.Storage = "mysql" },
	} {
		ours := benchResult{
			Stage: "relay", Storage: "postgres", Transport: "rabbitmq quorum", Variant: "gocap", Payload: 256,
			Commit: "abc", Started: "Monday", Runs: 5, Rate: 1004.6, Lowest: 900, Highest: 1100,
		}
		baseline := ours
		baseline.Variant = "raw"
		baseline.Rate = 2000
		changeBaseline(&baseline)
		figures := benchFigures{results: []benchResult{ours, baseline}}
		got, err := figures.row(label + " 1 | 2–3 | 4 |")
		if err != nil {
			got = err.Error()
		}
		if !strings.Contains(got, want) {
			t.Errorf("got %q, want %q", got, want)
		}
	}
}

func TestFiguresOfJobsNeedOneMeasurementOfTheirOwn(t *testing.T) {
	t.Parallel()
	for riverStarted, valid := range map[string]bool{"Tuesday": true, "Monday": false} {
		ours := benchResult{Stage: jobsStage, Storage: "postgres", Variant: "gocap", Payload: 256, Commit: "abc", Started: "Tuesday", Runs: 5, Rate: 1}
		river := ours
		river.Variant = "river on pgx"
		river.Started = riverStarted
		figures := benchFigures{results: []benchResult{ours, river}, started: "Monday"}
		if _, err := figures.row("| Jobs <!-- figure jobs: gocap --> | 1 | 2–3 | 4 |"); (err == nil) != valid {
			t.Errorf("with gocap from Tuesday and River from %s, got the error %v", riverStarted, err)
		}
	}
}

func TestAFigureOfAStepIsItsDuration(t *testing.T) {
	t.Parallel()
	figures := benchFigures{results: []benchResult{{
		Stage: "blocked keys", Storage: "postgres", Variant: "gocap", Payload: 256, Commit: "abc", Started: "Monday", Runs: 1,
		Figures: map[string]float64{"ms for Health": 1234.6},
	}}}
	const label = "| Health <!-- figure blocked-keys: gocap; Health --> |"
	if got, err := figures.row(label + " 1 |"); err != nil || got != label+" 1,235 |" {
		t.Errorf("got %q and the error %v", got, err)
	}
	if got, err := figures.row("| Stop <!-- figure blocked-keys: gocap; Stop --> | 1 |"); err == nil {
		t.Errorf("a step that was not timed gives %q", got)
	}
}

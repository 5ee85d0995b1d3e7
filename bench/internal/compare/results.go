package compare

import (
	"cmp"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"io/fs"
	"maps"
	"math"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"
)

// entry is one figure of the file of results.
type entry struct {
	Stage      string  `json:"stage"`
	Variant    string  `json:"variant"`
	Storage    string  `json:"storage"`
	Transport  string  `json:"transport"`
	Workers    int     `json:"workers"`
	Payload    int     `json:"payload"`
	Messages   int     `json:"messages"`
	Rate       float64 `json:"rate"` // messages a second
	P50        float64 `json:"p50_us"`
	P99        float64 `json:"p99_us"`
	RatioToRaw float64 `json:"ratio_to_raw"` // of rates, or of p50 where there is no rate; 0: no raw
	Runs       int     `json:"runs"`

	Lowest     float64 `json:"lowest,omitempty"` // rate of a run
	Highest    float64 `json:"highest,omitempty"`
	CPU        float64 `json:"client_cpu_us,omitempty"`       // a message
	Statements float64 `json:"statements_per_s,omitempty"`    // idle
	Busy       float64 `json:"client_cpu_ms_per_s,omitempty"` // idle
	Growth     float64 `json:"rss_growth_mib,omitempty"`      // backlog
	Heap       float64 `json:"peak_heap_mib,omitempty"`
	RatioLow   float64 `json:"ratio_low,omitempty"` // with RatioHigh, the 95 % confidence interval of a ratio of rates
	RatioHigh  float64 `json:"ratio_high,omitempty"`
	P99Ratio   float64 `json:"p99_ratio_to_raw,omitempty"` // where ratio_to_raw is of p50
	Load       float64 `json:"load_average"`               // of the last minute of it, its own included
	When       string  `json:"when"`

	Commit  string `json:"commit,omitempty"`
	Started string `json:"started,omitempty"` // the same for all entries that one invocation has measured

	Figures map[string]float64 `json:"figures,omitempty"` // by their unit
}

// entries makes the medians.
func (sc scenario) entries(payload, runs int, got map[string][]measure) []entry {
	var list []entry
	base := got[cmp.Or(sc.baseline, raw)]
	for _, v := range sc.variants {
		all := got[v.name]
		of := func(f func(measure) float64) float64 {
			values := make([]float64, len(all))
			for i, m := range all {
				values[i] = f(m)
			}
			return median(values)
		}
		// ratios are to raw in the same turn.
		ratios := func(f func(measure) float64) (values []float64) {
			for i := range min(len(all), len(base)) {
				if b := f(base[i]); b > 0 {
					values = append(values, f(all[i])/b)
				}
			}
			return values
		}
		ratio := func(f func(measure) float64) float64 { return round(median(ratios(f)), 3) }
		e := entry{
			Stage: sc.stage, Variant: v.name, Storage: sc.storage, Transport: sc.transport, Workers: sc.workers, Payload: payload,
			Messages: int(of(func(m measure) float64 { return float64(m.messages) })), Runs: runs,
			Rate: round(of(func(m measure) float64 { return m.rate }), 1),
			P50:  round(of(func(m measure) float64 { return micros(m.p50) }), 0), P99: round(of(func(m measure) float64 { return micros(m.p99) }), 0),
			CPU:        round(of(func(m measure) float64 { return micros(m.cpu) }), 1),
			Statements: round(of(func(m measure) float64 { return m.statements }), 2), Busy: round(of(func(m measure) float64 { return m.busy }), 2),
			Growth: round(of(func(m measure) float64 { return m.growth }), 1),
			Heap:   round(of(func(m measure) float64 { return m.heap }), 0),
			Load:   round(loadAverage(), 1), When: time.Now().UTC().Format(time.RFC3339),
		}
		e.Figures = maps.Clone(all[0].figures)
		for unit := range e.Figures {
			e.Figures[unit] = round(of(func(m measure) float64 { return m.figures[unit] }), 2)
		}
		switch {
		case e.Rate > 0:
			e.RatioToRaw = ratio(func(m measure) float64 { return m.rate })
			e.RatioLow, e.RatioHigh = medianInterval(ratios(func(m measure) float64 { return m.rate }))
			rates := make([]float64, len(all))
			for i, m := range all {
				rates[i] = m.rate
			}
			e.Lowest = round(slices.Min(rates), 1)
			e.Highest = round(slices.Max(rates), 1)
		case e.P50 > 0:
			e.RatioToRaw = ratio(func(m measure) float64 { return micros(m.p50) })
			e.P99Ratio = ratio(func(m measure) float64 { return micros(m.p99) })
		}
		list = append(list, e)
	}
	return list
}

// medianInterval returns a 95 % confidence interval of the median, from the order statistics.
// It returns zeros if there are too few values.
func medianInterval(values []float64) (low, high float64) {
	n := float64(len(values))
	rank := int((n + 1 - 1.96*math.Sqrt(n)) / 2) // the normal approximation of the binomial distribution
	if n == 0 || rank < 1 {
		return 0, 0
	}
	slices.Sort(values)
	return round(values[rank-1], 3), round(values[len(values)-rank], 3)
}

func (e entry) String() string {
	parts := []string{fmt.Sprintf("%-28s", e.Variant)}
	add := func(format string, args ...any) { parts = append(parts, fmt.Sprintf(format, args...)) }
	if e.Rate > 0 {
		add("%8.0f/s (%.0f to %.0f)", e.Rate, e.Lowest, e.Highest)
	}
	if e.P50 > 0 {
		add("p50 %.2f ms", e.P50/1000)
	}
	if e.P99 > 0 {
		add("p99 %.2f ms", e.P99/1000)
	}
	if e.RatioToRaw > 0 {
		add("ratio %.3f", e.RatioToRaw)
	}
	if e.RatioLow < e.RatioHigh {
		add("95%% interval %.3f to %.3f", e.RatioLow, e.RatioHigh)
	}
	if e.P99Ratio > 0 {
		add("of p99 %.2f", e.P99Ratio)
	}
	if e.CPU > 0 {
		add("client %.0f µs", e.CPU)
	}
	if e.Busy > 0 || e.Statements > 0 {
		add("%.2f statements/s, %.2f ms CPU/s", e.Statements, e.Busy)
	}
	if e.Heap > 0 {
		add("peak heap %.0f MiB", e.Heap)
	}
	if e.Growth != 0 {
		add("%.1f MiB more", e.Growth)
	}
	if e.Messages > 0 {
		add("%d messages", e.Messages)
	}
	return strings.Join(append(parts, e.figures()...), ", ")
}

func (e entry) figures() (parts []string) {
	for _, unit := range slices.Sorted(maps.Keys(e.Figures)) {
		parts = append(parts, fmt.Sprintf("%g %s", e.Figures[unit], unit))
	}
	return parts
}

// results is the file.
type results struct {
	file string // empty: none
	list []entry

	commit, started string // put records them in each new entry
}

func (r *results) load() error {
	if r.file == "" {
		return nil
	}
	text, err := os.ReadFile(r.file)
	if errors.Is(err, fs.ErrNotExist) {
		return nil
	}
	if err != nil {
		return err
	}
	return json.Unmarshal(text, &r.list)
}

// put replaces what the file has of the same row of the table.
func (r *results) put(fresh []entry) error {
	if r.file == "" || len(fresh) == 0 {
		return nil
	}
	r.list = slices.DeleteFunc(r.list, func(e entry) bool { return e.row() == fresh[0].row() })
	for _, e := range fresh {
		e.Commit = r.commit
		e.Started = r.started
		r.list = append(r.list, e)
	}
	slices.SortStableFunc(r.list, func(a, b entry) int { return strings.Compare(a.row(), b.row()) })
	var text strings.Builder
	for i, e := range r.list {
		line, err := json.Marshal(e)
		if err != nil {
			return err
		}
		text.WriteString([]string{"[\n", ",\n"}[min(i, 1)])
		text.Write(line)
	}
	text.WriteString("\n]\n")
	return os.WriteFile(r.file, []byte(text.String()), 0o644)
}

// print writes the table as it stands in the docs: a line for what can be
// compared.
func (r *results) print(w io.Writer) {
	fmt.Fprint(w, "| work | raw | others: their ratio to raw | load |\n|---|---|---|---|\n")
	for at := 0; at < len(r.list); {
		e := r.list[at]
		what := e.Stage + ", " + e.Storage
		if e.Transport != "" {
			what += " → " + e.Transport
		}
		base := "none"
		var others []string
		for ; at < len(r.list) && r.list[at].row() == e.row(); at++ {
			if v := r.list[at]; v.Variant == raw {
				base = v.brief()
			} else {
				others = append(others, v.Variant+" "+v.brief())
			}
		}
		fmt.Fprintf(w, "| %s, %d × %d B | %s | %s | %.0f |\n", what, e.Workers, e.Payload, base, strings.Join(others, "; "), e.Load)
	}
}

// row is the part that entries which can be compared have in common.
func (e entry) row() string {
	return strings.Join([]string{e.Stage, e.Storage, e.Transport, strconv.Itoa(e.Payload), strconv.Itoa(e.Workers)}, "\x00")
}

// brief is the figures in a few words.
func (e entry) brief() string {
	text := ""
	if e.Variant != raw && e.RatioToRaw > 0 {
		text = fmt.Sprintf("**%.2f**, ", e.RatioToRaw)
	}
	switch {
	case e.Rate > 0:
		text += fmt.Sprintf("%.0f/s", e.Rate)
	case e.P50 > 0:
		text += fmt.Sprintf("p50 %.2f, p99 %.2f ms", e.P50/1000, e.P99/1000)
	case len(e.Figures) > 0:
		return text + strings.Join(e.figures(), ", ")
	default:
		return text + fmt.Sprintf("%.1f statements/s, %.1f ms CPU/s", e.Statements, e.Busy)
	}
	return text + fmt.Sprintf(", %.0f µs", e.CPU)
}

func median(list []float64) float64 {
	if len(list) == 0 {
		return 0
	}
	list = slices.Sorted(slices.Values(list))
	if n := len(list); n%2 == 0 {
		return (list[n/2-1] + list[n/2]) / 2
	}
	return list[len(list)/2]
}

func micros(d time.Duration) float64 { return float64(d) / float64(time.Microsecond) }

func round(x float64, digits int) float64 {
	f := math.Pow10(digits)
	return math.Round(x*f) / f
}

// loadAverage is of the last minute; 0 where it is not told.
func loadAverage() float64 {
	text, _ := os.ReadFile("/proc/loadavg") //nolint:errcheck // then there is none
	first, _, _ := strings.Cut(string(text), " ")
	load, _ := strconv.ParseFloat(first, 64) //nolint:errcheck // as before
	return load
}

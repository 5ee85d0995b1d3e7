package metadata

import (
	"context"
	"fmt"
	"time"

	"github.com/capbus/gocap/storage"
)

// Counts are the outcomes in one step of a Series.
type Counts struct {
	Sent    int64 `json:"sent,omitempty"`
	Handled int64 `json:"handled,omitempty"`
	Retried int64 `json:"retried,omitempty"`
	Failed  int64 `json:"failed,omitempty"`
	Expired int64 `json:"expired,omitempty"`
}

// Plus returns the sum of c and d.
func (c Counts) Plus(d Counts) Counts {
	return Counts{c.Sent + d.Sent, c.Handled + d.Handled, c.Retried + d.Retried, c.Failed + d.Failed, c.Expired + d.Expired}
}

// Series is the throughput history at one resolution. Each instance stores its own
// totals, so repeating a write counts nothing twice.
type Series struct {
	Step, Length time.Duration
	kind         string
}

// Live covers the last ten minutes.
func Live() Series {
	return Series{Step: 10 * time.Second, Length: 10 * time.Minute, kind: "history-10s"}
}

// Day covers the last 24 hours.
func Day() Series { return Series{Step: 15 * time.Minute, Length: 24 * time.Hour, kind: "history-15m"} }

// stepsPerEntry trades the size of a write against the number of entries.
const stepsPerEntry = 12

// Steps maps the start of each step, in Unix seconds, to its counts.
type Steps map[int64]Counts

// stepName names the entry of an instance for the period that begins at a time in Unix seconds.
func stepName(start int64, instance string) string { return fmt.Sprintf("%012d %s", start, instance) }

// Read sums the history of all instances.
func (s Series) Read(ctx context.Context, store storage.Storage) (Steps, error) {
	entries, err := Open[Steps](store, s.kind).All(ctx)
	sum := Steps{}
	for _, steps := range entries {
		for at, c := range steps {
			sum[at] = sum[at].Plus(c)
		}
	}
	return sum, err
}

// Recorder writes one instance's part of a Series. It is not safe for concurrent use.
type Recorder struct {
	series   Series
	table    Table[Steps]
	instance string
	entries  map[int64]Steps // by start, in Unix seconds
	unsaved  map[int64]bool
}

// NewRecorder returns a Recorder for an instance id that is never reused.
func NewRecorder(s Series, store storage.Storage, instance string) *Recorder {
	return &Recorder{series: s, table: Open[Steps](store, s.kind), instance: instance, entries: map[int64]Steps{}, unsaved: map[int64]bool{}}
}

func (r *Recorder) retention() time.Duration { return r.series.Length + stepsPerEntry*r.series.Step }

// Add counts outcomes in memory.
func (r *Recorder) Add(now time.Time, c Counts) {
	if c == (Counts{}) {
		return
	}
	start, step := now.Truncate(stepsPerEntry*r.series.Step).Unix(), now.Truncate(r.series.Step).Unix()
	if r.entries[start] == nil {
		r.entries[start] = Steps{}
	}
	r.entries[start][step] = r.entries[start][step].Plus(c)
	r.unsaved[start] = true
	for old := range r.entries {
		if now.Sub(time.Unix(old, 0)) > r.retention() {
			delete(r.entries, old)
			delete(r.unsaved, old)
		}
	}
}

// Flush stores what has changed. After an error, the next call tries again.
func (r *Recorder) Flush(ctx context.Context) error {
	for start := range r.unsaved {
		if err := r.table.Put(ctx, stepName(start, r.instance), r.entries[start], r.retention()); err != nil {
			return err
		}
		delete(r.unsaved, start)
	}
	return nil
}

package takeover

import (
	"errors"
	"reflect"
	"slices"
	"testing"
	"testing/synctest"
	"time"

	"github.com/capbus/gocap/storage"
)

func TestOwnLeaseIsCheckedFirst(t *testing.T) {
	t.Parallel()
	other := Heartbeat{Owner: 2, Expired: true}
	for name, beats := range map[string][]Heartbeat{"ended": {other}, "expired": {other, {Owner: 1, Expired: true}}} {
		if expired, err := new(LeaseWatch).Check(beats, 1, time.Now(), time.Now()); !errors.Is(err, storage.ErrLost) || expired != nil {
			t.Errorf("own lease %s: got %v, %v", name, expired, err)
		}
	}
}

func TestLeaseExpiresByEitherClock(t *testing.T) {
	t.Parallel()
	const lease = 10 * time.Second
	type read struct {
		before, after time.Duration
		beat          int64 // 0: the heartbeat is not listed
		byDatabase    bool
		want          bool
	}
	for name, reads := range map[string][]read{
		"by the database's clock": {{beat: 1, byDatabase: true, want: true}},
		"unchanged for a lease":   {{beat: 1}, {before: lease, after: lease, beat: 1}, {before: lease + 1e3, after: lease + 1e3, beat: 1, want: true}},
		"renewed":                 {{beat: 1}, {before: 2 * lease, after: 2 * lease, beat: 2}},
		"a slow first read":       {{after: lease, beat: 1}, {before: 2 * lease, after: 2 * lease, beat: 1}},
		"a slow second read":      {{beat: 1}, {before: lease, after: 3 * lease, beat: 1}},
		"forgotten in between":    {{beat: 1}, {}, {before: 2 * lease, after: 2 * lease, beat: 1}},
	} {
		var w LeaseWatch
		start := time.Now()
		for i, r := range reads {
			beats := []Heartbeat{{Owner: 1, At: 1, Lease: lease.Microseconds()}} // the caller's, which never changes
			if r.beat != 0 {
				beats = append(beats, Heartbeat{Owner: 2, At: r.beat, Lease: lease.Microseconds(), Expired: r.byDatabase})
			}
			var want []Heartbeat
			if r.want {
				want = append(want, beats[1])
			}
			if got, err := w.Check(beats, 1, start.Add(r.before), start.Add(r.after)); err != nil || !slices.Equal(got, want) {
				t.Errorf("%s, read %d: got %v, %v, want %v", name, i, got, err, want)
			}
		}
	}
}

// row is a candidate of 10 bytes that belongs to owner 5.
func row(queue int, due, seq int64) Candidate {
	return Candidate{Lane: queue, Owner: 5, Due: due, Seq: seq, Bytes: 10}
}

func queues(limits ...int) []storage.Lane {
	all := make([]storage.Lane, len(limits))
	for i, limit := range limits {
		all[i] = storage.Lane{Group: "g", Subscriber: string(rune('a' + i)), Limit: limit}
	}
	return all
}

func TestWithinLimits(t *testing.T) {
	t.Parallel()
	found := []Candidate{row(0, 9, 1), row(1, 3, 5), row(0, 2, 4), row(0, 2, 3), row(0, 2, 3), row(1, 8, 2)}
	for name, c := range map[string]struct {
		q    storage.Query
		want []Candidate
	}{
		"all, each once":        {storage.Query{Lanes: queues(9, 9)}, []Candidate{row(0, 2, 3), row(0, 2, 4), row(1, 3, 5), row(1, 8, 2), row(0, 9, 1)}},
		"a limit per queue":     {storage.Query{Lanes: queues(2, 1)}, []Candidate{row(0, 2, 3), row(0, 2, 4), row(1, 3, 5)}},
		"bytes of all queues":   {storage.Query{Lanes: queues(1, 9), MaxBytes: 15}, []Candidate{row(0, 2, 3), row(1, 3, 5)}},
		"one row over MaxBytes": {storage.Query{Lanes: queues(9, 9), MaxBytes: 1}, []Candidate{row(0, 2, 3)}},
	} {
		if got := WithinLimits(slices.Clone(found), c.q); !slices.Equal(got, c.want) {
			t.Errorf("%s: got %v, want %v", name, got, c.want)
		}
	}
}

func TestRemainder(t *testing.T) {
	t.Parallel()
	found := []Candidate{row(0, 1, 1), row(1, 2, 2), row(1, 3, 3), row(1, 4, 4)}
	missed := []storage.Lane{{Group: "g", Subscriber: "b", Limit: 2, After: found[3].position()}}
	for name, c := range map[string]struct {
		maxBytes int
		taken    []int64
		want     storage.Query
	}{
		"all taken":       {0, []int64{1, 2, 3, 4}, storage.Query{Lanes: []storage.Lane{}}},
		"two missed":      {0, []int64{1, 3}, storage.Query{Lanes: missed}},
		"some bytes left": {25, []int64{1, 3}, storage.Query{Lanes: missed, MaxBytes: 5}},
		"no bytes left":   {20, []int64{1, 3}, storage.Query{}},
	} {
		var taken []*storage.Record
		for _, seq := range c.taken {
			taken = append(taken, &storage.Record{Position: storage.Position{Seq: seq}, Headers: make([]byte, 4), Body: make([]byte, 6)})
		}
		if got := Remainder(storage.Query{Lanes: queues(1, 3), MaxBytes: c.maxBytes}, found, taken); !reflect.DeepEqual(got, c.want) {
			t.Errorf("%s: got %+v, want %+v", name, got, c.want)
		}
	}
}

func TestCursorFollowsAFullScanUntilItExpires(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var cs Cursors
		given := queues(1, 2)
		scan := func(after storage.Position, kept ...Candidate) {
			t.Helper()
			wantOn, wantRest := []QueueOwner{{Lane: 0, Owner: 5, Subscriber: "a"}}, []int{1}
			if after == (storage.Position{}) {
				wantOn, wantRest = nil, []int{0, 1}
			}
			marked, on, rest := cs.Follow(given)
			if marked[0].After != after || marked[1] != given[1] || !slices.Equal(on, wantOn) || !slices.Equal(rest, wantRest) {
				t.Fatalf("got %v, %v, %v; want the first queue after %v", marked, on, rest, after)
			}
			seen := make([]int, len(given))
			for _, c := range kept {
				seen[c.Lane]++
			}
			cs.Advance(given, marked, seen, kept)
		}
		var start storage.Position
		scan(start, row(0, 1, 1), row(1, 1, 2)) // the second queue is below its limit
		time.Sleep(cursorLife - 1)
		scan(row(0, 1, 1).position(), row(0, 2, 3))
		scan(row(0, 2, 3).position(), row(0, 3, 4))
		time.Sleep(time.Nanosecond) // use does not extend its life
		scan(start, row(0, 4, 5))
		scan(row(0, 4, 5).position()) // an empty scan clears it
		scan(start)
	})
}

func TestCallersPositionOverridesTheCursor(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		var cs Cursors
		cs.Advance(queues(1), queues(1), []int{1}, []Candidate{row(0, 1, 1)})
		given := queues(1)
		given[0].After = row(0, 7, 7).position()
		marked, on, _ := cs.Follow(given)
		if !slices.Equal(marked, given) || on != nil {
			t.Errorf("got %v, %v", marked, on)
		}
		cs.Advance(given, marked, []int{1}, []Candidate{row(0, 8, 8)})
		if _, on, _ := cs.Follow(queues(1)); on != nil {
			t.Errorf("a scan that skipped rows left the cursor %v", on)
		}
	})
}

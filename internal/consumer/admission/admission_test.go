package admission_test

import (
	"testing"
	"time"

	"github.com/capbus/gocap/internal/consumer/admission"
)

type snapshot = admission.Snapshot

// decisions are all results for a snapshot, with 100 received rows.
type decisions struct {
	poll, pollKeyed, pollOther int
	keep, keepKeyed            int
	release                    int
	releaseEarmarked, waits    bool
}

func decide(s snapshot) (d decisions) {
	d.poll, d.pollKeyed, d.pollOther = s.Poll(admission.Poller{}), s.Poll(admission.Poller{Keyed: true}), s.Poll(admission.Poller{OtherVersion: true})
	d.keep, d.keepKeyed = s.Keep(100)
	d.release, d.releaseEarmarked = s.Release()
	d.waits = s.ReceiverWaits()
	return d
}

// Unless a case changes that, four workers start 20 more rows within the horizon.
func TestDecisions(t *testing.T) {
	t.Parallel()
	for _, c := range []struct {
		name   string
		change func(*snapshot)
		want   decisions
	}{
		{"idle", func(*snapshot) {}, decisions{24, 24, 96, 24, 24, 0, false, false}},
		{"not measured", func(s *snapshot) { s.Mean, s.Measured = 0, false }, decisions{8, 8, 512, 100, 4096, 0, false, false}},
		{"fast", func(s *snapshot) { s.Mean, s.Polled = time.Millisecond, 12 }, decisions{500, 512, 500, 100, 4096, 0, false, false}},
		{"fast and full", func(s *snapshot) { s.Mean, s.Polled, s.Fresh = time.Millisecond, 400, 1024 }, decisions{0, 512, 0, 100, 4096, 0, false, true}},
		{"ordered", func(s *snapshot) { s.Ordered, s.Earmarked = true, 2 }, decisions{7, 7, 28, 7, 5, 0, false, false}},
		{"a busy neighbor", func(s *snapshot) { s.BusyOthers = 1 }, decisions{14, 14, 56, 14, 14, 0, false, false}},
		{"nearly full", func(s *snapshot) { s.Rows, s.Polled = 20, 20 }, decisions{0, 4, 96, 4, 4, 0, false, false}},
		{"other versions", func(s *snapshot) { s.Rows, s.Polled, s.OtherVersions = 90, 90, 90 }, decisions{24, 24, 6, 24, 24, 0, false, false}},
		{"older rows wait", func(s *snapshot) { s.Behind = true }, decisions{24, 24, 96, 0, 24, 0, false, false}},
		{"within the margin", func(s *snapshot) { s.Rows = 44 }, decisions{0, 0, 96, 0, 0, 0, false, false}},
		{"stalled", func(s *snapshot) { s.Rows, s.Stalled = 44, time.Second }, decisions{0, 0, 24, 0, 0, 38, true, false}},
		{"low on bytes", func(s *snapshot) { s.Bytes = 501 }, decisions{4, 4, 96, 4, 4, 0, false, false}},
		{"out of bytes", func(s *snapshot) { s.Rows, s.Bytes = 10, 1001 }, decisions{0, 0, 0, 0, 0, 6, true, true}},
		{"whole batches", func(s *snapshot) { s.BatchHandler, s.BatchSize, s.Mean = true, 10, 10*time.Second }, decisions{50, 50, 200, 50, 50, 0, false, false}},
		{"limited", func(s *snapshot) { s.Limited, s.Mean = true, time.Microsecond }, decisions{260, 260, 512, 260, 260, 0, false, false}},
		{"limited, with large rows", func(s *snapshot) { s.Limited, s.Rows, s.WaitingBytes, s.Bytes = true, 2, 251, 251 }, decisions{}},
	} {
		s := snapshot{Workers: 4, PoolSize: 4, BatchSize: 1, Window: 512, Mean: 100 * time.Millisecond, Measured: true, MaxBytes: 1000}
		if c.change(&s); decide(s) != c.want {
			t.Errorf("%s: got %+v, want %+v", c.name, decide(s), c.want)
		}
	}
}

package nats

import (
	"testing"
	"testing/synctest"
	"time"

	"github.com/nats-io/nats.go/jetstream"
)

func TestNoBatchesOnServersThatConfirmSkippedMessages(t *testing.T) {
	t.Parallel()
	for level, want := range map[string]bool{"": false, "2": false, "3": false, "4": false, "5": true, "10": true} {
		tr := New(Config{})
		tr.streamConfig.Store(&jetstream.StreamConfig{Subjects: []string{"a"}, AllowAtomicPublish: true, Metadata: map[string]string{"_nats.level": level}})
		if got := tr.allowsBatches("a"); got != want {
			t.Errorf("API level %q allows batches: %t, want %t", level, got, want)
		}
	}
}

func TestShortestBatchDependsOnTheRoundTrip(t *testing.T) {
	t.Parallel()
	synctest.Test(t, func(t *testing.T) {
		for duration, shortest := range map[time.Duration]int{25 * time.Microsecond: 200, 250 * time.Microsecond: 20, time.Second: 8} {
			tr := New(Config{})
			tr.roundTrip.Store(&roundTrip{duration, time.Now()})
			if tr.batchSavesTime(t.Context(), nil, shortest-1) || !tr.batchSavesTime(t.Context(), nil, shortest) {
				t.Errorf("with a round trip of %s, batches do not begin at %d messages", duration, shortest)
			}
		}
	})
}

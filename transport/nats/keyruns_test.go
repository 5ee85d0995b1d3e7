package nats

import (
	"testing"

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

// Package kafkatopic changes the topics of a Kafka broker for tests.
//
// Kafka's controller answers a request before the broker has applied the change, and a busy broker
// can be seconds behind. So each function also waits until the change is in effect.
package kafkatopic

import (
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/capbus/gocap/integration/internal/harness"
	"github.com/capbus/gocap/internal/testkit/testwait"
)

// Flushed returns the settings without which the transport refuses a topic with one replica.
func Flushed() map[string]*string { return map[string]*string{"flush.messages": new("1")} }

// Create creates a flushed topic with one replica. The addresses in brokers are separated by commas.
func Create(tb testing.TB, brokers, topic string, partitions int32) {
	tb.Helper()
	admin := connect(tb, brokers)
	defer admin.Close()
	_, err := admin.CreateTopic(tb.Context(), partitions, 1, Flushed(), topic)
	harness.Must(tb, err)
	waitForLeaders(tb, admin, topic, int(partitions))
}

// Grow raises the number of a topic's partitions to the given total.
func Grow(tb testing.TB, brokers, topic string, partitions int) {
	tb.Helper()
	admin := connect(tb, brokers)
	defer admin.Close()
	grown, err := admin.UpdatePartitions(tb.Context(), partitions, topic)
	harness.Must(tb, errors.Join(err, grown.Error()))
	waitForLeaders(tb, admin, topic, partitions)
}

// Delete deletes a topic that nobody creates again meanwhile. Until the broker has applied that, it confirms
// records that it then deletes.
func Delete(tb testing.TB, brokers, topic string) {
	tb.Helper()
	admin := connect(tb, brokers)
	defer admin.Close()
	_, err := admin.DeleteTopic(tb.Context(), topic)
	harness.Must(tb, err)
	testwait.Eventually(tb, "the broker has deleted "+topic, func() bool {
		topics, err := admin.ListTopics(tb.Context(), topic)
		return err == nil && errors.Is(topics[topic].Err, kerr.UnknownTopicOrPartition)
	})
}

func connect(tb testing.TB, brokers string) *kadm.Client {
	tb.Helper()
	// By default, the client would keep outdated metadata for five seconds.
	admin, err := kadm.NewOptClient(kgo.SeedBrokers(strings.Split(brokers, ",")...), kgo.MetadataMinAge(20*time.Millisecond))
	harness.Must(tb, err)
	return admin
}

// waitForLeaders asks for offsets, because the metadata names a leader before that leader has opened its log.
func waitForLeaders(tb testing.TB, admin *kadm.Client, topic string, partitions int) {
	tb.Helper()
	testwait.Eventually(tb, fmt.Sprintf("the broker serves %d partitions of %s", partitions, topic), func() bool {
		ends, err := admin.ListEndOffsets(tb.Context(), topic)
		return err == nil && ends.Error() == nil && len(ends[topic]) == partitions
	})
}

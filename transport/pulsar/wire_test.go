package pulsar

import (
	"strings"
	"testing"

	"github.com/capbus/gocap/transport"
	"github.com/capbus/gocap/transport/internal/broker"
)

func FuzzNames(f *testing.F) {
	for _, seed := range []string{
		"order.placed", "a/b", " a ", ".", "..", "__change_events", "gocap--.v2.a", "a-partition-0", "a-partition-partition-", "a-partition/",
		"a--2F", "a-/", "a,b", "日本", "a+b%",
	} {
		f.Add(seed)
	}
	tr := New(Config{WithoutAdmin: true})
	f.Fuzz(func(t *testing.T, topic string) {
		if transport.CheckPattern(topic) != nil {
			return
		}
		name := escape(topic)
		if strings.ContainsAny(name, "/%+?#\\"+patternSeparator) || strings.Contains(name, partitionMarker) ||
			strings.HasPrefix(name, reservedPrefix) || strings.HasPrefix(name, systemPrefix) || strings.Trim(name, " ") != name {
			t.Errorf("%q became %q, which has a special meaning", topic, name)
		}
		if got := broker.Unescape(name, escapeMarker); got != topic {
			t.Errorf("%q became %q, and then %q", topic, name, got)
		}
		for _, version := range []string{"v1", "v2", "a.b"} {
			v := tr.ForVersion(version).(*Transport)
			for _, partition := range []string{v.pulsarTopic(topic), partitionName(v.pulsarTopic(topic), 12)} {
				if got := v.topicOf(v.fullName(partition)); got != topic {
					t.Errorf("partition %q has the topic %q, want %q", partition, got, topic)
				}
			}
		}
	})
}

// The hashes are those of Java's String.hashCode, without the sign bit.
func TestKeysHaveThePartitionsOfTheJavaClient(t *testing.T) {
	t.Parallel()
	const partitions = 1<<31 - 1
	for key, want := range map[string]int{"hello": 99162322, "polygenelubricants": 0, "🚀": 31*0xd83d + 0xde80} {
		if got := partitionOf(key, partitions); got != want {
			t.Errorf("key %q has partition %d, want %d", key, got, want)
		}
	}
}

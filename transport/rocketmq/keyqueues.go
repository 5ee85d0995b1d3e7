package rocketmq

import (
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"unicode/utf16"

	"github.com/capbus/gocap/internal/remoting"
)

// keyNamespace is where the name servers store the keyQueues of each topic.
const keyNamespace = "gocap"

// keyQueues lists the queues among which a topic's keys are divided, sorted by broker. It keeps a
// broker that is down, because its keys would otherwise move and overtake their unread messages.
type keyQueues []brokerQueues

type brokerQueues struct {
	broker string
	count  int
}

// parseKeyQueues reads the stored format, such as "broker-a:8;broker-b:8".
func parseKeyQueues(text string) (keyQueues, error) {
	var brokers []remoting.Broker
	for entry := range strings.FieldsFuncSeq(text, func(r rune) bool { return r == ';' }) {
		name, number, _ := strings.Cut(strings.TrimSpace(entry), ":")
		count, err := strconv.Atoi(number)
		if err != nil || name == "" || count < 1 || count > remoting.MaxQueues {
			return nil, fmt.Errorf("%.200q does not have the form broker-a:8;broker-b:8", text)
		}
		brokers = append(brokers, remoting.Broker{Name: name, WriteQueues: count})
	}
	return keyQueues{}.with(brokers), nil
}

func (k keyQueues) String() string {
	entries := make([]string, len(k))
	for i, b := range k {
		entries[i] = b.broker + ":" + strconv.Itoa(b.count)
	}
	return strings.Join(entries, ";")
}

// with returns the list with the writable queues of the brokers added.
func (k keyQueues) with(brokers []remoting.Broker) (all keyQueues) {
	counts := map[string]int{}
	for _, b := range k {
		counts[b.broker] = b.count
	}
	for _, b := range brokers {
		if b.WriteQueues > counts[b.Name] {
			counts[b.Name] = b.WriteQueues
		}
	}
	for _, name := range slices.Sorted(maps.Keys(counts)) {
		all = append(all, brokerQueues{name, counts[name]})
	}
	return all
}

// union returns the queues that are in either list.
func (k keyQueues) union(other keyQueues) keyQueues {
	brokers := make([]remoting.Broker, len(other))
	for i, b := range other {
		brokers[i] = remoting.Broker{Name: b.broker, WriteQueues: b.count}
	}
	return k.with(brokers)
}

// at returns the nth queue, counting in a circle. Its broker is "" if the list is empty.
func (k keyQueues) at(topic string, n int64) remoting.Queue {
	total := 0
	for _, b := range k {
		total += b.count
	}
	index := int(n % int64(max(total, 1)))
	for _, b := range k {
		if index < b.count {
			return remoting.Queue{Topic: topic, Broker: b.broker, ID: index}
		}
		index -= b.count
	}
	return remoting.Queue{Topic: topic}
}

// keyHash is the absolute value of Java's String.hashCode, so that a key gets the same queue as with
// the Java client's SelectMessageQueueByHash.
func keyHash(key string) int64 {
	var hash int32
	for _, unit := range utf16.Encode([]rune(key)) {
		hash = 31*hash + int32(unit)
	}
	return max(int64(hash), -int64(hash))
}

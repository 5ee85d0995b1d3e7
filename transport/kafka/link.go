package kafka

import (
	"context"
	"errors"
	"net"
	"os"
	"sync"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/capbus/gocap/transport/internal/broker"
)

const quotaExceeded = "Kafka delays this client because it exceeds a quota (producer_byte_rate, consumer_byte_rate, request_percentage or controller_mutation_rate)"

// link observes the connections of all clients of a transport.
type link struct {
	heard, throttledUntil atomic.Pointer[time.Time]
	brokers               sync.Map // node id to kgo.BrokerMetadata
}

// OnBrokerConnect implements kgo.HookBrokerConnect.
func (l *link) OnBrokerConnect(meta kgo.BrokerMetadata, _ time.Duration, _ net.Conn, _ error) {
	l.brokers.Store(meta.NodeID, meta)
}

func (l *link) broker(id int32) kgo.BrokerMetadata {
	value, _ := l.brokers.Load(id)
	meta, _ := value.(kgo.BrokerMetadata)
	return meta
}

// OnBrokerRead implements kgo.HookBrokerRead.
func (l *link) OnBrokerRead(_ kgo.BrokerMetadata, _ int16, bytes int, _, _ time.Duration, _ error) {
	if bytes > 0 {
		l.heard.Store(new(time.Now()))
	}
}

// OnBrokerThrottle implements kgo.HookBrokerThrottle.
func (l *link) OnBrokerThrottle(_ kgo.BrokerMetadata, delay time.Duration, _ bool) {
	l.throttledUntil.Store(new(time.Now().Add(delay)))
}

func (l *link) throttled() bool { return within(l.throttledUntil.Load(), time.Minute) }

// slow reports whether a request has only timed out, on a link that still carries replies.
func (l *link) slow(err error) bool {
	return isAny(err, context.DeadlineExceeded, os.ErrDeadlineExceeded) && within(l.heard.Load(), broker.Timeout)
}

func within(at *time.Time, d time.Duration) bool { return at != nil && time.Since(*at) < d }

const (
	minFetchBytes, firstFetchBytes = 64 << 10, 1 << 20
	// fetchTarget is how long a fetch should take. Heartbeats wait behind it on a slow link.
	fetchTarget = 2 * time.Second
	// maxFetchTimeouts is how often the smallest fetch may time out before that is reported.
	maxFetchTimeouts = 3
)

var errFetchTooSlow = errors.New("a batch of records does not arrive in time on this link; raise kgo.RequestTimeoutOverhead in Config.Options")

// fetchSizer adapts the size of a consumer's fetches to its link. franz-go discards a response
// that misses its deadline, and would ask for the same bytes forever.
type fetchSizer struct {
	mu                          sync.Mutex
	client                      *kgo.Client
	size, limit, partitionLimit int32
	timeouts                    int // consecutive ones
}

// OnNewClient implements kgo.HookNewClient.
func (f *fetchSizer) OnNewClient(client *kgo.Client) {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.client = client
	f.limit, _ = client.OptValue(kgo.FetchMaxBytes).(int32)
	f.partitionLimit, _ = client.OptValue(kgo.FetchMaxPartitionBytes).(int32)
	f.resize(firstFetchBytes)
}

// OnBrokerRead implements kgo.HookBrokerRead.
func (f *fetchSizer) OnBrokerRead(_ kgo.BrokerMetadata, key int16, bytes int, _, took time.Duration, err error) {
	if key != kmsg.Fetch.Int16() || bytes == 0 {
		return
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	switch {
	case errors.Is(err, os.ErrDeadlineExceeded):
		f.timeouts++
		f.resize(minFetchBytes)
	case err != nil || bytes < minFetchBytes/2: // says nothing about the link
	case took > fetchTarget:
		f.timeouts = 0
		f.resize(int64(bytes) / 2)
	default:
		f.timeouts = 0
		if took < fetchTarget/2 {
			f.resize(max(int64(f.size), 2*int64(bytes)))
		}
	}
}

func (f *fetchSizer) resize(size int64) {
	f.size = int32(min(max(size, minFetchBytes), int64(f.limit))) //nolint:gosec // at most limit
	f.client.UpdateFetchMaxBytes(f.size, min(f.size, f.partitionLimit))
}

func (f *fetchSizer) err() error {
	f.mu.Lock()
	defer f.mu.Unlock()
	if f.timeouts > maxFetchTimeouts {
		return errFetchTooSlow
	}
	return nil
}
